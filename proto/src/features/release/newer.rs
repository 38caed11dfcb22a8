//! Which server has the newer release. Each knows whether it has changed since its last sync, and the log knows which has missed one.

use super::Change;
use crate::id::NodeId;
use crate::report::Report;
use crate::state::State;
use alloc::{format, string::String};

impl State {
    /// Whether the author of `holder` serves a release that `other` had replaced while it served. `other` may be its last report.
    #[must_use]
    pub fn serves_older_release(&self, holder: &Report, other: &Report) -> bool {
        let (node, is_approved) = (holder.from, !self.has_older_release(other.from));
        let has_missed = self.has_older_release(node) && is_approved && !self.is_syncing();
        let was_replaced = other.release_change().is_some_and(|change| change.was_holder)
            && holder.release_change().is_none();
        let fingerprint = |report: &Report| Some(report.release()?.comparison.as_ref()?.fingerprint);
        holder.holds_any()
            && other.from != node
            && [node, other.from].iter().all(|node| self.has_release(*node))
            && fingerprint(holder) != fingerprint(other)
            && (has_missed || was_replaced)
    }

    /// Of two servers that differ, each that has changed.
    pub fn changes_among(reports: [Option<&Report>; 2]) -> impl Iterator<Item = (NodeId, &Change)> {
        reports.into_iter().flatten().filter_map(|report| Some((report.from, report.release_change()?)))
    }

    /// Why a server's change stays there, as a sentence. `None` unless the site has `follow`.
    #[must_use]
    pub fn why_change_waits(&self, node: NodeId, change: &Change) -> Option<String> {
        self.site.release.as_ref()?.follow.as_ref()?;
        let why = change.waits.as_ref()?;
        Some(format!("The change on {} does not follow by itself, because {why}", self.name_of(node)))
    }
}
