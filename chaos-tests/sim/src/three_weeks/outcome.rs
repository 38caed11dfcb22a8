//! The result of one run, and the totals of many.

use super::{ABSENCE_MS, Pace};
use crate::absence::Fault;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Why a visitor was not served.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    NoHolder,
    /// His resolver returned a server that is gone.
    Address,
    Application,
    Certificate,
    /// His write failed, or had to wait.
    Database,
    /// His upload found no room.
    Disk,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    pub seed: u64,
    pub pace: Pace,
    /// The time without service, weighted by the share of visitors.
    pub down_us: BTreeMap<Cause, u64>,
    /// Each fault with its time in the absence, its victim, and the time without service until the next one.
    pub faults: Vec<(u64, Fault, String, u64)>,
    pub writes: u64,
    /// Acknowledged, and missing on a later primary.
    pub writes_lost: u64,
    pub rebuilds: u64,
    /// The time for which the cores ran.
    pub simulated_ms: u64,
    /// A broken invariant of [`crate::cores`]. The rest of the absence then counts as an outage.
    pub violation: Option<String>,
}

/// The totals of runs at one pace.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Summary {
    pub runs: usize,
    pub median_percent: f64,
    pub worst_percent: f64,
    pub writes: u64,
    pub writes_lost: u64,
    pub violations: usize,
}

impl Cause {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NoHolder => "no holder",
            Self::Address => "outdated DNS",
            Self::Application => "application",
            Self::Certificate => "certificate",
            Self::Database => "database",
            Self::Disk => "full disk",
        }
    }
}

impl Outcome {
    pub(super) const fn begin(seed: u64, pace: Pace) -> Self {
        Self {
            seed,
            pace,
            down_us: BTreeMap::new(),
            faults: Vec::new(),
            writes: 0,
            writes_lost: 0,
            rebuilds: 0,
            simulated_ms: 0,
            violation: None,
        }
    }

    /// Whether each fault has struck the same victim in both runs. That depends on who holds the endpoint.
    #[must_use]
    pub fn has_same_victims(&self, other: &Self) -> bool {
        self.faults.iter().map(|(.., victim, _)| victim).eq(other.faults.iter().map(|(.., victim, _)| victim))
    }

    #[must_use]
    pub fn down(&self) -> Duration {
        Duration::from_micros(self.down_us.values().sum())
    }

    #[must_use]
    pub fn available_percent(&self) -> f64 {
        100.0 * (1.0 - self.down().div_duration_f64(Duration::from_millis(ABSENCE_MS)))
    }
}

impl Summary {
    /// `None` without runs. Of two runs in the middle, the worse one is the median.
    #[must_use]
    pub fn of(outcomes: &[Outcome]) -> Option<Self> {
        let mut percents = Vec::from_iter(outcomes.iter().map(Outcome::available_percent));
        percents.sort_by(f64::total_cmp);
        Some(Self {
            runs: outcomes.len(),
            worst_percent: *percents.first()?,
            median_percent: *percents.get((percents.len() - 1) / 2)?,
            writes: outcomes.iter().map(|outcome| outcome.writes).sum(),
            writes_lost: outcomes.iter().map(|outcome| outcome.writes_lost).sum(),
            violations: outcomes.iter().filter(|outcome| outcome.violation.is_some()).count(),
        })
    }

    /// At least 99.99 % at the median and 99.9 % at worst, with no write lost and no invariant broken.
    #[must_use]
    pub fn meets_goal(&self) -> bool {
        self.median_percent >= 99.99
            && self.worst_percent >= 99.9
            && self.writes_lost == 0
            && self.violations == 0
    }
}
