//! Statistics over many malware runs.

use serde::Serialize;
use stead_test_needs::time_limit_ms;

use super::malware::MalwareRun;
use super::role::Role;
use crate::flood::Spread;

/// Targets.
const ISOLATED_MAX_MS: u64 = time_limit_ms(3_000);
const ELSEWHERE_MAX_MS: u64 = time_limit_ms(3_000);
const OUTAGE_MAX_MS: u64 = time_limit_ms(1_000);

/// The results for one role.
#[derive(Clone, Debug, Serialize)]
pub struct Row {
    /// The role of the hostile node.
    pub role: Role,
    /// The number of nodes.
    pub nodes: u8,
    /// Completed runs.
    pub runs: usize,
    /// Runs that did not complete.
    pub failed: usize,
    /// Until the last honest node had isolated it.
    pub isolated_ms: Option<Spread>,
    /// Until an honest node served.
    pub elsewhere_ms: Option<Spread>,
    /// Until an honest node led.
    pub led_ms: Option<Spread>,
    /// Until the isolation was committed.
    pub recorded_ms: Option<Spread>,
    /// Visitors' longest outage.
    pub outage_ms: Option<Spread>,
    /// SYNs at the victim.
    pub syns: Option<Spread>,
    /// Honest nodes that were isolated, in all runs.
    pub honest_isolated: usize,
    /// Connections accepted with the isolated node's key, in all runs.
    pub let_in: usize,
    /// Whether every goal was reached in every run.
    pub reached: bool,
}

impl Row {
    #[must_use]
    pub fn of(role: Role, nodes: u8, results: &[MalwareRun], failed: usize) -> Self {
        let spread = |of: fn(&MalwareRun) -> Option<u64>| Spread::of(results.iter().filter_map(of));
        let honest_isolated = results.iter().map(|run| run.honest_isolated).sum();
        let let_in = results.iter().map(|run| run.let_in).sum();
        Self {
            role,
            nodes,
            runs: results.len(),
            failed,
            isolated_ms: spread(|run| Some(run.isolated_ms.1)),
            elsewhere_ms: spread(|run| run.elsewhere_ms),
            led_ms: spread(|run| run.led_ms),
            recorded_ms: spread(|run| Some(run.recorded_ms)),
            outage_ms: spread(|run| Some(run.outage_ms)),
            syns: spread(|run| Some(run.syns)),
            honest_isolated,
            let_in,
            reached: failed == 0 && !results.is_empty() && results.iter().all(reached),
        }
    }
}

fn reached(run: &MalwareRun) -> bool {
    run.isolated_ms.1 <= ISOLATED_MAX_MS
        && run.elsewhere_ms.is_none_or(|ms| ms <= ELSEWHERE_MAX_MS)
        && run.outage_ms <= OUTAGE_MAX_MS
        && run.honest_isolated == 0
        && run.let_in == 0
}

impl MalwareRun {
    /// Whether the run met every target.
    #[must_use]
    pub fn reached(&self) -> bool {
        reached(self)
    }
}
