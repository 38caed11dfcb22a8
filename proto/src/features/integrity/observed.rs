//! This server's changed files, for its reports, and what follows from those of its peers.

use super::baseline::IntegritySeen;
use crate::id::NodeId;
use crate::incident::IncidentKind;
use crate::mesh::Context;
use alloc::boxed::Box;

#[derive(Debug, Default)]
pub(crate) struct OwnIntegrity(Option<Box<IntegritySeen>>);

impl OwnIntegrity {
    pub(crate) fn take(&mut self, seen: Option<Box<IntegritySeen>>) {
        self.0 = seen;
    }

    pub(crate) fn seen(&self) -> Option<Box<IntegritySeen>> {
        self.0.clone()
    }

    /// Whether the operator is away, and only this peer has changed system files. An upgrade changes them everywhere.
    pub(crate) fn has_changed_alone(&self, context: Context<'_>, peer: NodeId) -> bool {
        let has_changes = |seen: Option<&IntegritySeen>| seen.is_some_and(|seen| seen.count > 0);
        // A change from before a silence may be the last thing that he did.
        let incident = context.state.incidents.open(&IncidentKind::Integrity(peer));
        let is_not_his = incident.is_some_and(|incident| context.state.was_absent_at(incident.id));
        (context.state.is_absence_declared() || is_not_his)
            && !has_changes(self.0.as_deref())
            && context.peers().filter(|node| has_changes(reported_by(context, *node))).eq([peer])
    }
}

/// Whether a peer's last report shows a change that may let somebody log in.
pub(crate) fn grants_access(context: Context<'_>, peer: NodeId) -> bool {
    reported_by(context, peer).is_some_and(IntegritySeen::grants_access)
}

fn reported_by(context: Context<'_>, node: NodeId) -> Option<&IntegritySeen> {
    context.state.integrity_in(context.peer_table.last_report(node)?)
}
