//! Runs many seeds on all CPUs, one process each, and sums the results.

use super::outcome::{Outcome, Printed};
use super::swarm::Fault;
use std::io;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

#[derive(Clone, Debug)]
pub struct Fleet {
    /// The program `vopr`.
    pub program: PathBuf,
    /// Its subcommand: `vopr` or `cores`.
    pub simulation: &'static str,
    /// The seed of the first run; the others follow.
    pub seed: u64,
    /// The number of runs.
    pub seeds: u64,
    /// How long the faults of each go on, in virtual minutes.
    pub minutes: u64,
    /// The name of a bug that is planted in each of them.
    pub flaw: Option<String>,
    /// No new run starts after this much real time.
    pub within: Duration,
}

/// The totals of many runs.
#[derive(Clone, Debug, Default)]
pub struct Found {
    pub runs: u64,
    pub sum: Outcome,
    /// Violations by seed.
    pub failures: Vec<(u64, String)>,
    pub cpu_ms: u64,
}

impl Found {
    /// The applicable kinds of faults that no run injected: gaps in coverage.
    #[must_use]
    pub fn never_injected(&self, may_strike: impl Fn(Fault) -> bool) -> Vec<&'static str> {
        let all = Fault::ALL.into_iter().filter(|(fault, _)| may_strike(*fault));
        all.map(|(_, name)| name).filter(|name| !self.sum.faults.contains_key(*name)).collect()
    }

    /// Total virtual time.
    #[must_use]
    pub fn cluster_hours(&self) -> f64 {
        Duration::from_millis(self.sum.simulated_ms).as_secs_f64() / 3_600.0
    }

    fn add(&mut self, seed: u64, run: Result<Printed, String>) {
        self.runs += 1;
        match run {
            Ok(Printed { outcome: run, cpu_ms }) => {
                self.cpu_ms += cpu_ms;
                self.failures.extend(run.violation.clone().map(|violation| (seed, violation)));
                self.sum.add(&run);
            }
            Err(error) => self.failures.push((seed, error)),
        }
    }
}

impl Fleet {
    /// Runs all seeds. Calls `progress` after each.
    ///
    /// # Errors
    /// If the number of CPUs is unknown.
    pub fn play(&self, progress: impl Fn(&Found) + Sync) -> io::Result<Found> {
        play_all(self.seed, self.seeds, self.within, |seed| self.run(seed), progress)
    }

    fn run(&self, seed: u64) -> Result<Printed, String> {
        let mut command = Command::new(&self.program);
        command.args([self.simulation, "--seed", &seed.to_string(), "--minutes", &self.minutes.to_string()]);
        if let Some(flaw) = &self.flaw {
            command.args(["--flaw", flaw]);
        }
        let output = command.stdin(Stdio::null()).output().map_err(|error| error.to_string())?;
        serde_json::from_slice(&output.stdout).map_err(|_| {
            let said = String::from_utf8_lossy(&output.stderr);
            said.lines().next().unwrap_or("the run exited without output").to_owned()
        })
    }
}

/// Calls `run` for consecutive seeds on all CPUs, and `progress` after each. Starts no run after `within`.
///
/// # Errors
/// If the number of CPUs is unknown.
pub fn play_all(
    first: u64,
    seeds: u64,
    within: Duration,
    run: impl Fn(u64) -> Result<Printed, String> + Sync,
    progress: impl Fn(&Found) + Sync,
) -> io::Result<Found> {
    let (next, found, begun) = (AtomicU64::new(0), Mutex::new(Found::default()), Instant::now());
    thread::scope(|all| {
        for _ in 0..thread::available_parallelism()?.get() {
            all.spawn(|| {
                while begun.elapsed() < within {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= seeds {
                        return;
                    }
                    let seed = first.saturating_add(number);
                    let run = run(seed);
                    let mut found = found.lock().unwrap_or_else(PoisonError::into_inner);
                    found.add(seed, run);
                    progress(&found);
                }
            });
        }
        Ok::<_, io::Error>(())
    })?;
    let mut found = found.into_inner().unwrap_or_else(PoisonError::into_inner);
    found.failures.sort_unstable();
    Ok(found)
}
