//! This server's firewall, for its reports, and the bans that follow from the reports of all.

use super::FirewallSeen;
use super::bans::Bans;
use crate::limits::FAILED_LOGINS_REPORTED_MAX;
use crate::mesh::{Context, Effect, Task};
use crate::time::Instant;
use alloc::{boxed::Box, vec::Vec};

#[derive(Debug, Default)]
pub(crate) struct OwnFirewall {
    seen: Option<Box<FirewallSeen>>,
    bans: Bans,
}

impl OwnFirewall {
    pub(crate) fn take(&mut self, seen: Option<Box<FirewallSeen>>) {
        self.seen = seen;
    }

    pub(crate) fn seen(&self) -> Option<Box<FirewallSeen>> {
        self.seen.clone()
    }

    /// Adds up the failed logins in all fresh reports.
    pub(crate) fn ban_attackers(&mut self, context: Context<'_>, now: Instant, out: &mut Vec<Effect>) {
        let all = context.peer_table.fresh_reports(now).filter_map(|report| report.firewall.as_ref());
        let counts = all.flat_map(|seen| seen.failed_logins.iter().take(FAILED_LOGINS_REPORTED_MAX).copied());
        if self.bans.update(now, counts) {
            out.push(Effect::Task(Task::Ban(self.bans.clone())));
        }
    }
}
