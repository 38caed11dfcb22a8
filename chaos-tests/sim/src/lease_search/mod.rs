//! Searches random schedules for violations of lease safety.
//!
//! A schedule is a small mesh with its own fault mix, in virtual time. Every node runs the real state machine
//! of `stead-proto` ([`world`]), and an [`oracle`] checks it in true time. A seed replays a schedule step by
//! step. With rule P1, P2, P7, P8, P14, P15 or P18 disabled, the search must find a violation, which validates both the
//! rule and the search.

pub mod host;
pub mod mix;
pub mod oracle;
pub mod world;

use crate::rng::Rng;
use oracle::{Checks, Seen, Violation};
use std::num::NonZero;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use stead_proto::lease::Rules;
use world::Tracing;

#[derive(Clone, Copy, Debug)]
pub struct Search {
    pub schedules: u64,
    /// The seed from which each schedule's seed is derived.
    pub seed: u64,
    /// The rules in force.
    pub rules: Rules,
    /// What counts as a failure.
    pub checks: Checks,
}

/// The result of a search.
#[derive(Clone, Copy, Debug)]
pub struct Found {
    /// Schedules that were run to their end.
    pub schedules: u64,
    /// Totals over all schedules.
    pub seen: Seen,
    /// The first failing one.
    pub failure: Option<Failure>,
}

/// A schedule that broke a rule.
#[derive(Clone, Copy, Debug)]
pub struct Failure {
    /// The schedule's index, from 0.
    pub number: u64,
    /// Its own seed, for a replay.
    pub seed: u64,
    pub violation: Violation,
}

/// The seed of schedule `number` of a search.
#[must_use]
pub fn schedule_seed(search_seed: u64, number: u64) -> u64 {
    Rng::new(search_seed.wrapping_add(number)).bits()
}

struct Shared {
    seen: Seen,
    schedules: u64,
    failure: Option<Failure>,
}

/// Runs the schedules on all cores, up to the first that fails. `progress` is called now and then with the
/// number of schedules that were run.
pub fn search(search: &Search, progress: impl Fn(u64) + Sync) -> Found {
    let next = AtomicU64::new(0);
    // Skip the schedules after the first failure, but finish all before it.
    let end = AtomicU64::new(search.schedules);
    let shared = Mutex::new(Shared { seen: Seen::NOTHING, schedules: 0, failure: None });
    let cores = thread::available_parallelism().map_or(1, NonZero::get);
    thread::scope(|scope| {
        for _ in 0..cores {
            scope.spawn(|| work(search, &next, &end, &shared, &progress));
        }
    });
    let Shared { seen, schedules, failure } =
        shared.into_inner().unwrap_or_else(|poison| poison.into_inner());
    Found { schedules, seen, failure }
}

fn work(
    search: &Search,
    next: &AtomicU64,
    end: &AtomicU64,
    shared: &Mutex<Shared>,
    progress: &(impl Fn(u64) + Sync),
) {
    const BATCH: u64 = 64;
    loop {
        let first = next.fetch_add(BATCH, Ordering::Relaxed);
        if first >= end.load(Ordering::Relaxed) {
            return;
        }
        let (mut seen, mut schedules, mut failure) = (Seen::NOTHING, 0, None);
        for number in first..first + BATCH {
            if number >= end.load(Ordering::Relaxed) {
                break;
            }
            let seed = schedule_seed(search.seed, number);
            let outcome = world::run(seed, search.rules, search.checks, Tracing::Quiet);
            seen.add(&outcome.seen);
            schedules += 1;
            if let Some(violation) = outcome.violation {
                failure = Some(Failure { number, seed, violation });
                end.fetch_min(number, Ordering::Relaxed);
                break;
            }
        }
        let mut shared = shared.lock().unwrap_or_else(|poison| poison.into_inner());
        shared.seen.add(&seen);
        shared.schedules += schedules;
        if let Some(failure) = failure
            && shared.failure.is_none_or(|known| failure.number < known.number)
        {
            shared.failure = Some(failure);
        }
        progress(shared.schedules);
    }
}
