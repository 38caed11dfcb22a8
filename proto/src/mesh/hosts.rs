//! The core's part in host security: it reports this server's findings, and draws conclusions from all reports.

use super::{Effect, Mesh, Task};
use crate::host::FirewallSeen;
use crate::host::bans::Bans;
use crate::host::baseline::IntegritySeen;
use crate::id::NodeId;
use crate::limits::{FAILED_LOGINS_REPORTED_MAX, PATIENCE};
use crate::time::Instant;
use alloc::{boxed::Box, vec::Vec};

#[derive(Debug, Default)]
pub(super) struct Host {
    pub(super) firewall: Option<Box<FirewallSeen>>,
    pub(super) integrity: Option<Box<IntegritySeen>>,
    bans: Bans,
}

impl Mesh {
    pub(super) fn take_firewall(&mut self, seen: Option<Box<FirewallSeen>>) {
        self.host.firewall = seen;
        self.reporter.expedite();
    }

    pub(super) fn take_integrity(&mut self, seen: Option<Box<IntegritySeen>>) {
        self.host.integrity = seen;
        self.reporter.expedite();
    }

    pub(super) fn ban_attackers(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let recent = self.rows.values().filter(|row| now.since(row.received) < PATIENCE);
        let counts = recent.filter_map(|row| row.report.firewall.as_ref());
        let counts =
            counts.flat_map(|seen| seen.failed_logins.iter().take(FAILED_LOGINS_REPORTED_MAX).copied());
        if self.host.bans.update(now, counts) {
            out.push(Effect::Task(Task::Ban(self.host.bans.clone())));
        }
    }

    /// Whether the operator is away, and only this peer has changed system files. An upgrade changes them everywhere.
    pub(super) fn has_changed_alone(&self, peer: NodeId) -> bool {
        let has_changes = |seen: Option<&IntegritySeen>| seen.is_some_and(|seen| seen.count > 0);
        let changed = |node: &NodeId| {
            has_changes(self.rows.get(node).and_then(|row| self.state.integrity_in(&row.report)))
        };
        self.state.absence.is_some()
            && !has_changes(self.host.integrity.as_deref())
            && self.peers().filter(changed).eq([peer])
    }

    /// Whether a peer's last report shows a change that may let somebody log in, or it has accepted a wrong key.
    pub(super) fn has_changed_access(&self, peer: NodeId) -> bool {
        let seen = self.rows.get(&peer).and_then(|row| self.state.integrity_in(&row.report));
        seen.is_some_and(IntegritySeen::grants_access) || self.access_checks.accepts_wrong_key(peer)
    }
}
