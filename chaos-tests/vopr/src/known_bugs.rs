//! Planted bugs, and the search that must find each. They show that the searches are able to fail.

use std::path::Path;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use stead_proto::rules::{Rule, Rules};

use crate::agents::flaw::Flaw;
use stead_sim::cores;
use stead_sim::lease_search::oracle::Checks;
use stead_sim::lease_search::{self, Search};
use stead_sim::mesh::fleet::Fleet;
use stead_sim::trials;

/// Schedules, trials of each size, and runs, after which a search gives up.
const SCHEDULES: u64 = 20_000;
const TRIALS: u64 = 400;
const RUNS: u64 = 24;
const CORE_RUNS: u64 = 300;
/// How long the faults of one run go on, in virtual minutes.
const RUN_MINUTES: u64 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// A rule of the lease is off; `lease_search` has to find two holders.
    Lease(Rule),
    /// A rule of the isolation quorum is off; a trial must fail.
    Tribunal(Rule),
    /// A [`Flaw`] in the agent or its environment, by name; `vopr` must find it.
    Mesh(&'static str),
    /// A rule of the core is off, and `vopr` is too slow for the runs needed; `cores` must find it.
    Core(&'static str),
}

/// The result of searching for one bug.
#[derive(Clone, Copy, Debug)]
pub struct SearchResult {
    pub found: bool,
    pub cpu: Duration,
}

#[must_use]
pub fn all() -> Vec<Bug> {
    use Rule::{Abstain, Conclusive, Group, Look, One, Rebuttal, Spread, Strikes, Threshold, Void};
    use Rule::{P1, P2, P7, P8, P8Record, P14Expiry, P14Mode, P14Release, P14Wait, P15};
    let lease = [P1, P2, P7, P8, P8Record, P14Expiry, P14Mode, P14Release, P14Wait, P15].map(Bug::Lease);
    let tribunal = [Threshold, Conclusive, Void, Spread, Look, Abstain, Rebuttal, Group, Strikes, One]
        .map(Bug::Tribunal);
    let mesh = Flaw::ALL.map(|(_, name)| Bug::Mesh(name));
    lease
        .into_iter()
        .chain(tribunal)
        .chain(mesh)
        .chain(cores::FLAWS.map(|(name, _)| Bug::Core(name)))
        .collect()
}

impl Bug {
    /// The bug's label, and the name of its search.
    #[must_use]
    pub fn what(self) -> (String, &'static str) {
        match self {
            Self::Lease(rule) => (format!("lease without {rule:?}"), "lease_search"),
            Self::Tribunal(rule) => (format!("tribunal without {rule:?}"), "trials"),
            Self::Mesh(name) => (name.replace('-', " "), "vopr"),
            Self::Core(name) => (name.replace('-', " "), "cores"),
        }
    }

    /// Searches for the bug. `program` is that of this package.
    pub fn hunt(self, program: &Path) -> std::io::Result<SearchResult> {
        let begun = cpu();
        match self {
            Self::Lease(rule) => {
                let rules = Rules::SOUND.without(rule);
                let search = Search { schedules: SCHEDULES, seed: 1, rules, checks: Checks::TwoHolders };
                let found = lease_search::search(&search, |_| ()).failure.is_some();
                Ok(SearchResult { found, cpu: cpu().saturating_sub(begun) })
            }
            Self::Tribunal(rule) => {
                let rules = Rules::SOUND.without(rule);
                let found =
                    [5, 3, 7, 4].into_iter().any(|n| trials::search(TRIALS, 1, n, rules).failure.is_some());
                Ok(SearchResult { found, cpu: cpu().saturating_sub(begun) })
            }
            Self::Mesh(name) => play(program, "vopr", name, RUNS),
            Self::Core(name) => play(program, "cores", name, CORE_RUNS),
        }
    }
}

/// Runs consecutive seeds with this bug until one fails.
fn play(program: &Path, simulation: &'static str, flaw: &str, runs: u64) -> std::io::Result<SearchResult> {
    let mut fleet = Fleet {
        program: program.into(),
        simulation,
        seed: 0,
        seeds: 1,
        minutes: RUN_MINUTES,
        flaw: Some(flaw.into()),
        within: Duration::MAX,
    };
    let (mut cpu_ms, mut found) = (0, false);
    while !found && fleet.seed < runs {
        fleet.seed += 1;
        let run = fleet.play(|_| ())?;
        cpu_ms += run.cpu_ms;
        found = !run.failures.is_empty();
    }
    Ok(SearchResult { found, cpu: Duration::from_millis(cpu_ms) })
}

fn cpu() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default()
}
