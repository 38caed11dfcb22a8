//! A handover that loses no write. A holder with SQLite databases closes its gate, stops its jobs, and sends the last changes to the
//! successor. It keeps the lease meanwhile, so that nobody else serves.
//!
//! **Invariant.** The lease protocol is the same with and without this. The gate only closes earlier.

use super::shutdown::Shutdown;
use crate::features::files::handover::{HANDOVER_MAX, Handover, SINCE};
use crate::id::{Name, NodeId};
use crate::mesh::{Effect, Mesh, Task};
use crate::time::{Instant, Span};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{boxed::Box, vec::Vec};

/// Jobs are killed before this. If that cannot be seen, as without Docker's daemon, the changes are sent anyhow.
const JOBS_STOP_WITHIN: Span = Span::from_ms(8_000);

#[derive(Debug, Default)]
pub(crate) struct Handovers {
    /// By endpoint, with the databases that the successor still lacks.
    all: BTreeMap<Name, (Handover, BTreeSet<Name>)>,
    /// The last [`Task::SendLastChanges`].
    ordered: BTreeMap<Name, Handover>,
}

impl Handovers {
    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Whether the gate of this endpoint is closed although the lease is held.
    pub(crate) fn has(&self, endpoint: &Name) -> bool {
        self.all.contains_key(endpoint)
    }

    /// Returns whether there was one.
    pub(super) fn end(&mut self, endpoint: &Name) -> bool {
        self.all.remove(endpoint).is_some()
    }

    pub(crate) fn take_sent(&mut self, database: &Name, begun: Instant) {
        for (_, lacking) in self.all.values_mut().filter(|(handover, _)| handover.begun == begun) {
            lacking.remove(database);
        }
    }
}

impl Mesh {
    /// Begins to hand the endpoint to `to`, if that needs its last changes first. Returns whether a handover is under way.
    pub(super) fn prepare_handover(
        &mut self,
        now: Instant,
        name: &Name,
        to: NodeId,
        out: &mut Vec<Effect>,
    ) -> bool {
        let can_be_sent = |database: &&Name| {
            self.state.files_servers(database).is_superset(&[self.me, to].into())
                && !self.holds_mistake_in(database)
        };
        let lacking: BTreeSet<Name> =
            self.state.site.files_written_by(name).filter(can_be_sent).cloned().collect();
        let may_begin = self.state.version >= SINCE
            && matches!(self.shutdown, Shutdown::NotBegun | Shutdown::HandingOver)
            && !lacking.is_empty()
            && !self.handovers.has(name)
            && self.peer_table.fresh_report(now, to).is_some();
        if let Some(serving) = self.serving().get(name).filter(|_| may_begin) {
            out.push(Effect::StopServing { endpoint: name.clone(), serving: Box::new(serving.clone()) });
            self.handovers.all.insert(name.clone(), (Handover { to, begun: now }, lacking));
            self.reporter.expedite();
        }
        self.handovers.has(name)
    }

    /// Releases the leases whose successors have everything. If one of them is lost, this node serves again.
    pub(crate) fn advance_handovers(&mut self, now: Instant, out: &mut Vec<Effect>) {
        for (name, (Handover { to, begun }, lacking)) in self.handovers.all.clone() {
            let is_there = self.peer_table.fresh_report(now, to).is_some();
            if is_there && !lacking.is_empty() && now.since(begun) < HANDOVER_MAX {
                continue;
            }
            if is_there {
                self.with_lease(now, &name, out, |lease, view, outputs| {
                    lease.hand_over(now, view, to, outputs)
                });
            }
            if let Some(serving) = self.serving().get(&name).filter(|_| self.handovers.has(&name)) {
                self.serve(now, &name, serving.epoch, serving.until, out);
            }
        }
        if self.handovers.is_empty() && self.handovers.ordered.is_empty() {
            return;
        }
        let idle = self.features.jobs.idle(now);
        let sendable = self.handovers.all.iter().filter(|(name, (handover, _))| {
            idle.contains(*name) || now.since(handover.begun) >= JOBS_STOP_WITHIN
        });
        let sendable: BTreeMap<Name, Handover> =
            sendable.map(|(name, (handover, _))| (name.clone(), *handover)).collect();
        if sendable != self.handovers.ordered {
            self.handovers.ordered.clone_from(&sendable);
            out.push(Effect::Task(Task::SendLastChanges(sendable)));
        }
    }
}
