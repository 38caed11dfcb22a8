//! The site's pages, as a visitor gets them. Each server fetches its own, and compares them with those of the *reference*, which
//! is normally the holder.
//!
//! | what lasts | result |
//! |---|---|
//! | a page of a standby fails or differs | it takes over last |
//! | a page of the holder fails, and works on a standby with the same site | the holder hands over |
//! | a page fails everywhere | only an incident |
//!
//! **Invariant.** A holder hands over only if its own pages fail, or to the holder before it. A standby that lies about its pages gains
//! nothing while those of the holder work.

mod entrances;
pub mod fetch;
pub mod look;
pub(crate) mod observed;
pub(crate) mod planner;
pub mod problem;
mod record;
pub mod spec;

use crate::codec::versions::MeshVersion;
use crate::id::NodeId;
use alloc::{format, string::String, vec::Vec};
use look::Look;
use problem::Problem;
use serde::{Deserialize, Serialize};

/// The first version whose reports have pages.
pub const SINCE: MeshVersion = MeshVersion(10);
/// So many answers show what varies in a page.
const FETCHES_MIN: u32 = 3;
/// A shorter problem may be a restart, or a change that another server has yet to fetch.
const CONFIRMED_MS: u32 = 10_000;
/// The time that a deployment may take from one server to the next.
const DEPLOYMENT_MS: u32 = 60_000;

/// The pages of one endpoint on one server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PagesSeen {
    /// The main page is the first.
    pub pages: Vec<PageSeen>,
    /// The server with which it compares them; `None` if it is the reference itself.
    pub reference: Option<NodeId>,
    /// The ports of other servers to which it cannot connect.
    pub blocked: Vec<(NodeId, u16)>,
    /// On the holder: the ports of other servers from which its requests do not come back to it.
    pub unforwarded: Vec<(NodeId, u16)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PageSeen {
    pub url: String,
    /// How often it was fetched since the services became healthy.
    pub fetches: u32,
    /// As it was when it last worked.
    pub look: Option<Look>,
    pub problem: Option<Problem>,
    /// For how long it has had that problem. On a standby, only the time counts in which the page worked on the reference.
    pub problem_ms: u32,
}

impl PagesSeen {
    #[must_use]
    pub fn page(&self, url: &str) -> Option<&PageSeen> {
        self.pages.iter().find(|page| page.url == url)
    }

    /// Whether all pages have been fetched often enough to be compared.
    #[must_use]
    pub fn is_checked(&self) -> bool {
        self.pages.iter().all(|page| page.fetches >= FETCHES_MIN)
    }

    /// All problems, however new.
    pub fn problems(&self) -> impl Iterator<Item = (&PageSeen, &Problem)> {
        self.pages.iter().filter_map(|page| Some((page, page.problem.as_ref()?)))
    }

    /// The problems that are no restart.
    pub fn confirmed_problems(&self) -> impl Iterator<Item = (&PageSeen, &Problem)> {
        self.problems().filter(|(page, _)| page.problem_ms >= CONFIRMED_MS)
    }

    /// The first problem for which this server takes over last.
    #[must_use]
    pub fn obstacle(&self) -> Option<(&PageSeen, &Problem)> {
        self.confirmed_problems().find(|(_, problem)| problem.prevents_serving())
    }

    /// For how long visitors of this server have not got the main page. A port that was never open is not the main one,
    /// and maintenance is no outage.
    #[must_use]
    pub fn down_ms(&self) -> Option<u32> {
        let is_in_use = |page: &&PageSeen| page.look.is_some() || page.problem != Some(Problem::Refused);
        let main = self.pages.iter().find(is_in_use).or(self.pages.first())?;
        let is_down = main.has_failed() && main.problem != Some(Problem::Maintenance);
        is_down.then_some(main.problem_ms)
    }
}

impl PageSeen {
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.problem.as_ref().is_some_and(Problem::is_failure)
    }

    /// Whether it has only ever answered as a web server does that has no site.
    #[must_use]
    pub fn is_missing(&self) -> bool {
        let content = self.look.as_ref().and_then(|look| look.content.as_ref());
        content.is_some_and(|content| fetch::is_nothing(content.status, content.bytes))
    }

    /// The URL and `problem`, as a clause.
    #[must_use]
    pub fn describe(&self, problem: &Problem) -> String {
        format!("{} {problem}", self.url)
    }

    /// Whether its problem has lasted too long for a deployment, or for the setting up of a server.
    fn needs_operator(&self) -> bool {
        let has_broken =
            self.has_failed() && self.look.is_some() && self.problem != Some(Problem::Maintenance);
        // A holder gets the time to hand over.
        self.problem_ms >= if has_broken { 2 * CONFIRMED_MS } else { DEPLOYMENT_MS }
    }
}
