//! The role that a node has when it is compromised.

use std::fmt;
use std::time::Duration;

use serde::Serialize;
use stead::demo::lab_mesh::LabMesh;
use stead_deploy::lab::now;
use stead_proto::order::Act;
use stead_proto::time::{Instant, Span};

const TIMEOUT: Duration = Duration::from_secs(20);
/// The move command is repeated after this time.
const MOVED_WITHIN: Span = Span::from_ms(2_000);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// It neither leads nor serves.
    Follower,
    /// It serves and does not lead.
    Holder,
    /// It leads and serves.
    Leader,
}

impl Role {
    pub const ALL: [Self; 3] = [Self::Follower, Self::Holder, Self::Leader];

    /// Whether the node is the holder.
    #[must_use]
    pub const fn holds(self) -> bool {
        matches!(self, Self::Holder | Self::Leader)
    }

    /// Moves the endpoint until a node has this role, and returns its index.
    ///
    /// # Errors
    /// If a step fails or times out. Includes the nodes' logs.
    pub fn cast(self, stage: &mut LabMesh) -> anyhow::Result<usize> {
        let mut ordered: Option<Instant> = None;
        stage.until("a node has the requested role", TIMEOUT, |stage| {
            let (holder, leader) = (stage.holder()?, stage.leader()?);
            let all = || 0..stage.players.len();
            let found = match self {
                Self::Follower => all().find(|i| *i != holder && *i != leader),
                Self::Holder => Some(holder).filter(|holder| *holder != leader),
                Self::Leader => Some(holder).filter(|holder| *holder == leader),
            };
            if found.is_some() {
                return found;
            }
            if ordered.is_none_or(|at| now().since(at) >= MOVED_WITHIN) {
                let to = match self {
                    Self::Leader => leader,
                    Self::Follower | Self::Holder => all().find(|i| *i != leader)?,
                };
                let (endpoint, to) = ("www".parse().ok()?, stage.player(to).ok()?.id);
                ordered = stage.order(leader, Act::Move { endpoint, to }).ok().map(|_| now());
            }
            None
        })
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Follower => "follower",
            Self::Holder => "holder",
            Self::Leader => "leader",
        })
    }
}
