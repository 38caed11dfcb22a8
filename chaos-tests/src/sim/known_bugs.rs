//! Bugs that are known, planted one at a time, and the search that has to find each: a search that does not find them proves
//! nothing by finding no others.

use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use stead_proto::rules::{Rule, Rules};

use crate::cores;
use crate::lease_search::oracle::Heed;
use crate::lease_search::{self, Search};
use crate::trials;
use crate::vopr::flaw::Flaw;
use crate::vopr::fleet::Fleet;

/// Schedules, trials of each size, and runs, after which a search gives up.
const SCHEDULES: u64 = 20_000;
const TRIALS: u64 = 400;
const RUNS: u64 = 24;
const CORE_RUNS: u64 = 300;
/// How long the faults of one run go on, in virtual minutes.
const RUN_MINUTES: u64 = 10;

/// A bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// A rule of the lease is off; `lease_search` has to find two holders.
    Lease(Rule),
    /// A rule against abuse is off; a trial has to end badly.
    Tribunal(Rule),
    /// A [`Flaw`], by its name: something that an agent stands on does not keep its word, or the agent does not; `vopr` has to
    /// notice.
    Mesh(&'static str),
    /// A rule of the core is off that takes more runs than whole agents can play; `cores` has to notice.
    Core(&'static str),
}

/// What it took to find one.
#[derive(Clone, Copy, Debug)]
pub struct Hunt {
    /// Whether it was found.
    pub found: bool,
    /// Time of a core.
    pub cpu: Duration,
}

/// All of them.
#[must_use]
pub fn all() -> Vec<Bug> {
    use Rule::{Abstain, Conclusive, Group, Look, One, Rebuttal, Spread, Strikes, Threshold, Void};
    use Rule::{P1, P2, P7, P8, P8Record, P14Expiry, P14Mode, P14Release, P14Wait};
    let lease = [P1, P2, P7, P8, P8Record, P14Expiry, P14Mode, P14Release, P14Wait].map(Bug::Lease);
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
    /// In words, with the search that has to find it.
    #[must_use]
    pub fn what(self) -> (String, &'static str) {
        match self {
            Self::Lease(rule) => (format!("lease without {rule:?}"), "lease_search"),
            Self::Tribunal(rule) => (format!("tribunal without {rule:?}"), "trials"),
            Self::Mesh(name) => (name.replace('-', " "), "vopr"),
            Self::Core(name) => (name.replace('-', " "), "cores"),
        }
    }

    /// Looks for it, with `vopr` and `cores` in the directory `programs`.
    ///
    /// # Errors
    /// That the search could not be run.
    pub fn hunt(self, programs: &Path) -> std::io::Result<Hunt> {
        let begun = cpu();
        match self {
            Self::Lease(rule) => {
                let rules = Rules::SOUND.without(rule);
                let search = Search { schedules: SCHEDULES, seed: 1, rules, heed: Heed::TwoHolders };
                let found = lease_search::search(&search, |_| ()).failure.is_some();
                Ok(Hunt { found, cpu: cpu().saturating_sub(begun) })
            }
            Self::Tribunal(rule) => {
                let rules = Rules::SOUND.without(rule);
                let found =
                    [5, 3, 7, 4].into_iter().any(|n| trials::search(TRIALS, 1, n, rules).failure.is_some());
                Ok(Hunt { found, cpu: cpu().saturating_sub(begun) })
            }
            Self::Mesh(name) => play(programs.join("vopr"), name, RUNS),
            Self::Core(name) => play(programs.join("cores"), name, CORE_RUNS),
        }
    }
}

/// Plays runs with this flaw, one after the other, up to the first that notices it.
fn play(program: PathBuf, flaw: &str, runs: u64) -> std::io::Result<Hunt> {
    let mut fleet = Fleet {
        program,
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
    Ok(Hunt { found, cpu: Duration::from_millis(cpu_ms) })
}

fn cpu() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default()
}
