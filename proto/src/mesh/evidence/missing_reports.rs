//! Detects nodes that send lease messages but no reports.
//!
//! An honest node cannot do that, because one loop sends both. A compromised node might, to keep serving
//! while hiding its traffic.
//!
//! **Invariant.** A node that is down, or in its rollback check, is never flagged.

use crate::id::NodeId;
use crate::limits::PATIENCE;
use crate::time::{Instant, Span};
use alloc::collections::BTreeMap;

/// How long a node may send lease messages without a report.
const SILENT_AFTER: Span = Span::from_ms(5_000);

/// The times of each peer's last lease message and report.
#[derive(Debug, Default)]
pub(crate) struct MissingReports(BTreeMap<NodeId, Talk>);

#[derive(Clone, Copy, Debug)]
struct Talk {
    last: Instant,
    /// The last report, or the start of the current series of lease messages.
    reported: Instant,
}

impl MissingReports {
    /// Records a message that an honest node sends only while it also reports.
    pub(crate) fn record_activity(&mut self, now: Instant, node: NodeId) {
        let talk = self.0.entry(node).or_insert(Talk { last: now, reported: now });
        if now.since(talk.last) >= PATIENCE {
            talk.reported = now;
        }
        talk.last = now;
    }

    /// Records a new report, even one that this release cannot decode.
    pub(crate) fn reports(&mut self, now: Instant, node: NodeId) {
        if let Some(talk) = self.0.get_mut(&node) {
            talk.reported = now;
        }
    }

    /// Whether `node` sends lease messages but no reports.
    pub(crate) fn is_silent(&self, now: Instant, node: NodeId) -> bool {
        self.0
            .get(&node)
            .is_some_and(|talk| now.since(talk.last) < PATIENCE && now.since(talk.reported) >= SILENT_AFTER)
    }

    pub(crate) fn retain(&mut self, belongs: impl Fn(NodeId) -> bool) {
        self.0.retain(|node, _| belongs(*node));
    }
}
