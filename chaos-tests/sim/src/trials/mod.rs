//! Tests the isolation quorum with lying nodes, in virtual time.
//!
//! Each trial has ⌊(n−1)/2⌋ liars, at least one of them visibly hostile, and honest nodes that make mistakes
//! ([`scenario`]). Honest nodes run the real code ([`world`]), and an [`oracle`] checks the result. With any
//! safeguard disabled some trial must fail, which validates both the safeguard and the trials.

pub mod oracle;
pub mod scenario;
pub mod world;

use crate::lease_search::schedule_seed;
use oracle::{Fault, Oracle};
use stead_proto::isolation::Rules;

#[derive(Clone, Copy, Debug)]
pub struct Failure {
    /// Its number, from 0.
    pub number: u64,
    pub seed: u64,
    pub fault: Fault,
}

/// The result of a search.
#[derive(Clone, Debug, Default)]
pub struct Found {
    /// The number of trials run.
    pub trials: u64,
    /// For each isolation, the time from the first evidence until the last honest node applied it. Sorted.
    pub took_ms: Vec<u64>,
    /// The first failed trial.
    pub failure: Option<Failure>,
}

/// Runs trials with `n` nodes, and stops at the first failure.
#[must_use]
pub fn search(trials: u64, seed: u64, n: u64, rules: Rules) -> Found {
    let mut found = Found::default();
    for number in 0..trials {
        let seed = schedule_seed(seed, number);
        found.trials += 1;
        match world::run(seed, n, rules) {
            Ok(Oracle { took_ms, .. }) => found.took_ms.extend(took_ms),
            Err(fault) => {
                found.failure = Some(Failure { number, seed, fault });
                break;
            }
        }
    }
    found.took_ms.sort_unstable();
    found
}
