//! The result of one run of the protected site, and the totals of many.

use crate::three_weeks::run::{MS, Run};
use serde::Serialize;
use std::time::Duration;
use stead_proto::features::notify::Notification;

/// One message and one all-clear.
const MESSAGES_OF_ONE_FAULT: usize = 2;
/// A second voter reminds of what is urgent, in case the leader lies. A backup and the renewal of a certificate fail at their own hour,
/// whatever the cause.
const TOLD_APART: [&str; 3] = ["still open: ", "backup ", "certificate "];
const OUTAGE: &str = "the site is down";

/// The parts of the promise. Too many messages are only counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Broken {
    Service,
    Absence,
    Wholeness,
    /// The site moves again and again, although the faults stay the same.
    Rest,
    Messages,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct Episode {
    /// From the start of the three weeks.
    pub at_ms: u64,
    pub faults: usize,
    /// Each with its time in the episode.
    pub events: Vec<(u64, String)>,
    /// Whether the site had to serve under the frozen faults.
    pub is_promised: bool,
    pub down: Duration,
    /// The titles of the notifications.
    pub messages: Vec<String>,
    pub broken: Vec<(Broken, String)>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Outcome {
    pub seed: u64,
    pub episodes: Vec<Episode>,
    /// The time without service, weighted by the share of visitors.
    pub down: Duration,
    /// How often a copy has taken over that lacked commits.
    pub lossy_takeovers: usize,
    /// The time for which the cores ran.
    pub simulated_ms: u64,
    /// A broken rule of safety.
    pub violation: Option<String>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Summary {
    pub runs: usize,
    pub faults: usize,
    pub median_down: Duration,
    pub worst_down: Duration,
    pub messages: usize,
    /// The faults that came alone, and those of them that have caused too many messages.
    pub single_faults: usize,
    pub noisy_faults: usize,
    pub lossy_takeovers: usize,
    pub runs_with_broken_promise: usize,
    pub violations: usize,
}

impl Episode {
    pub(super) fn take_messages(&mut self, notifications: Vec<Notification>, has_flood: bool) {
        let is_counted = |told: &&Notification| !TOLD_APART.iter().any(|words| told.title.contains(words));
        let counted = Vec::from_iter(notifications.iter().filter(is_counted));
        // He who has heard that the site is down hears that it is up, also while the fault goes on.
        let has_told_outage = counted.iter().any(|told| told.title.starts_with(OUTAGE));
        let has_become_urgent =
            counted.first().is_some_and(|first| !first.urgent) && counted.iter().any(|told| told.urgent);
        let allowed = MESSAGES_OF_ONE_FAULT + usize::from(has_told_outage) + usize::from(has_become_urgent);
        if self.faults == 1 && !has_flood && counted.len() > allowed {
            self.broken
                .push((Broken::Messages, format!("one fault has caused {} notifications", counted.len())));
        }
        self.messages = notifications.into_iter().map(|notification| notification.title).collect();
    }
}

impl Outcome {
    pub(super) fn of(seed: u64, episodes: Vec<Episode>, run: &Run) -> Self {
        Self {
            seed,
            episodes,
            down: run.outcome.down(),
            lossy_takeovers: run.lost.len(),
            simulated_ms: run.world.now / MS,
            violation: run.world.checker.violation.as_ref().map(ToString::to_string),
        }
    }

    #[must_use]
    pub fn breaks_promise(&self) -> bool {
        self.episodes.iter().flat_map(|episode| &episode.broken).any(|(part, _)| *part != Broken::Messages)
    }
}

impl Summary {
    /// `None` without runs. Of two runs in the middle, the worse one is the median.
    #[must_use]
    pub fn of(outcomes: &[Outcome]) -> Option<Self> {
        let mut downs = Vec::from_iter(outcomes.iter().map(|outcome| outcome.down));
        downs.sort_unstable();
        let episodes = || outcomes.iter().flat_map(|outcome| &outcome.episodes);
        let broken = episodes().flat_map(|episode| &episode.broken);
        Some(Self {
            runs: outcomes.len(),
            faults: episodes().map(|episode| episode.faults).sum(),
            median_down: *downs.get(downs.len() / 2)?,
            worst_down: *downs.last()?,
            messages: episodes().map(|episode| episode.messages.len()).sum(),
            single_faults: episodes().filter(|episode| episode.faults == 1).count(),
            noisy_faults: broken.filter(|(part, _)| *part == Broken::Messages).count(),
            lossy_takeovers: outcomes.iter().map(|outcome| outcome.lossy_takeovers).sum(),
            runs_with_broken_promise: outcomes.iter().filter(|outcome| outcome.breaks_promise()).count(),
            violations: outcomes.iter().filter(|outcome| outcome.violation.is_some()).count(),
        })
    }

    #[must_use]
    pub const fn meets_goal(&self) -> bool {
        self.runs_with_broken_promise == 0 && self.violations == 0
    }
}
