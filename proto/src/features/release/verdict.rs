//! Whether a release works on the server that has just installed it.

use super::Ending;
use crate::features::pages::PagesSeen;
use crate::features::pages::problem::Problem;
use crate::id::Name;
use crate::report::{Report, ServiceSeen};
use crate::site::Site;
use alloc::{format, string::String};
use core::mem::discriminant;

/// The reports by which a server judges its new release.
#[derive(Clone, Copy, Debug)]
pub struct Evidence<'a> {
    pub site: &'a Site,
    pub now: &'a Report,
    /// Its own from before the installation.
    pub before: &'a Report,
    /// That of the server from which the release has come, if it is heard.
    pub source: Option<&'a Report>,
}

impl Evidence<'_> {
    /// The first service that is not healthy, although it was, or although an endpoint needs it.
    #[must_use]
    pub fn failing_service(&self) -> Option<String> {
        let counts = |name: &Name| {
            self.site.endpoints.values().any(|spec| spec.services.contains(name))
                || self.before.services.contains(&(name.clone(), ServiceSeen::Healthy))
        };
        self.now.services.iter().filter(|(name, _)| counts(name)).find_map(|(name, seen)| match seen {
            ServiceSeen::Healthy => None,
            ServiceSeen::Unknown => Some(format!("service {name} is not checked yet")),
            ServiceSeen::Ailing(why) | ServiceSeen::Down(why) => {
                Some(format!("service {name} fails ({why})"))
            }
        })
    }

    /// The first page that is not checked yet, or has a problem for which the release may be to blame.
    #[must_use]
    pub fn failing_page(&self) -> Option<String> {
        self.now.pages.iter().find_map(|(endpoint, seen)| {
            let mut problems = seen.problems();
            let found = problems.find(|(page, problem)| !self.is_excused(endpoint, &page.url, problem));
            let unchecked = || (!seen.is_checked()).then(|| "the pages are not checked yet".into());
            found.map(|(page, problem)| page.describe(problem)).or_else(unchecked)
        })
    }

    /// The ending if nothing fails.
    #[must_use]
    pub fn success(&self) -> Ending {
        let has_page = |seen: &PagesSeen| {
            seen.pages.iter().any(|page| page.look.as_ref().is_some_and(|look| look.content.is_some()))
        };
        let is_tested = self.site.endpoints.keys().all(|name| self.now.pages.get(name).is_some_and(has_page));
        if is_tested && !self.site.endpoints.is_empty() { Ending::Tested } else { Ending::Untested }
    }

    /// A source that is not the holder passes its differences on. A failure must have been everywhere before.
    fn is_excused(&self, endpoint: &Name, url: &str, problem: &Problem) -> bool {
        let has_it = |report: &Report| {
            let known = report.pages.get(endpoint).and_then(|seen| seen.page(url)?.problem.as_ref());
            known.is_some_and(|known| discriminant(known) == discriminant(problem))
        };
        matches!(problem, Problem::Blocked | Problem::NotForwarded)
            || (self.source.is_some_and(has_it) && (!problem.is_failure() || has_it(self.before)))
    }
}
