//! Measures the time in a move during which cron ran on no server. cron does not catch up on what was due then.
//!
//! Both ends come from reports, so the gap is exact only to a second or two.

use super::CronGap;
use super::permits::Permit;
use super::spec::JobTarget;
use crate::cron;
use crate::id::{Name, NodeId};
use crate::mesh::Context;
use crate::report::{Report, ServiceSeen};
use crate::site::Site;
use crate::time::Instant;

/// Where cron has run for one endpoint.
#[derive(Debug)]
pub(super) struct CronWatch {
    ran_here_at: Instant,
    ran_elsewhere_at: Instant,
    last_gap: Option<CronGap>,
}

impl CronWatch {
    pub(super) const fn new() -> Self {
        Self { ran_here_at: Instant::ZERO, ran_elsewhere_at: Instant::ZERO, last_gap: None }
    }

    /// Returns the gap of the last move to this server.
    pub(super) fn run(
        &mut self,
        context: Context<'_>,
        now: Instant,
        endpoint: &Name,
        permit: Permit,
    ) -> Option<CronGap> {
        let ran_at = |node: NodeId| {
            let row = context.peer_table.rows().get(&node)?;
            runs_cron(&context.state.site, endpoint, &row.report).then_some(row.received)
        };
        if let Some(at) = context.peers().filter_map(ran_at).max() {
            self.ran_elsewhere_at = self.ran_elsewhere_at.max(at);
        }
        // A new holder is not idle for a moment, although it still waits for its permit.
        if matches!(permit, Permit::Run(_)) && ran_at(context.me).is_some() {
            if self.ran_elsewhere_at > self.ran_here_at {
                self.last_gap = Some(CronGap { from: self.ran_elsewhere_at, to: now });
            }
            self.ran_here_at = now;
        }
        self.last_gap
    }
}

/// If cron is no job, this tells whether the lines with `stead if-holder` run.
fn runs_cron(site: &Site, endpoint: &Name, report: &Report) -> bool {
    if !report.holds(endpoint) || report.idle.contains(endpoint) {
        return false;
    }
    let is_cron = |target: &JobTarget| matches!(target, JobTarget::Unit(unit) if unit == cron::UNIT);
    let Some((service, _)) = site.jobs_of(endpoint).find(|(_, target)| is_cron(target)) else {
        return true;
    };
    report.services.iter().any(|(name, seen)| name == service && *seen == ServiceSeen::Healthy)
}
