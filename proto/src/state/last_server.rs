//! Rule P19: while one of three voters is lost, only the holder votes. So the loss of the other one stops nothing.
//!
//! **Invariant.** These are two ordinary changes of the voters, so P2 keeps the proof of one holder. Each needs the signed word of both
//! remaining nodes, so no node can take the votes by itself.

use super::State;
use crate::id::NodeId;
use crate::limits::CAUGHT_UP_ENTRIES;
use crate::report::Report;
use alloc::collections::{BTreeMap, BTreeSet};

/// Longer than most reboots. Both changes must be over within a minute.
const LOST_AFTER_MS: u32 = 30_000;

impl State {
    /// The three nodes that should vote, if the rule applies.
    pub(crate) fn three_voters(&self) -> Option<BTreeSet<NodeId>> {
        if !self.site.charter.last_server {
            return None;
        }
        let all: BTreeSet<NodeId> =
            self.members.keys().copied().filter(|node| self.wants_vote(*node)).collect();
        (all.len() == 3).then_some(all)
    }

    /// The node that is first in every plan.
    pub(crate) fn only_holder(&self) -> Option<NodeId> {
        let mut holders = self.plans.values().filter_map(|plan| Some(plan.seats.first()?.node));
        holders.next().filter(|first| holders.all(|other| other == *first))
    }

    /// The node that loses its vote next: first the lost one, and then the one that is not the holder.
    pub(crate) fn next_to_leave_holder(&self, reports: &BTreeMap<NodeId, Report>) -> Option<NodeId> {
        let (all, holder, voters) = (self.three_voters()?, self.only_holder()?, &self.config.voters);
        let misses = |node: &NodeId, lost: NodeId| {
            reports.get(node).filter(|_| voters.contains(node)).is_some_and(|report| {
                report.config.index == self.config.index
                    && report.log.applied.saturating_add(CAUGHT_UP_ENTRIES) >= self.applied
                    && report.reach_of(lost).is_some_and(|reach| reach.heard_ms_ago >= LOST_AFTER_MS)
            })
        };
        if !all.contains(&holder) || !voters.is_subset(&all) || self.quarantines.contains_key(&holder) {
            return None;
        }
        let others = || all.iter().copied().filter(|node| *node != holder);
        let lost = others().find(|lost| all.iter().all(|node| node == lost || misses(node, *lost)))?;
        if voters.contains(&lost) { Some(lost) } else { others().find(|node| *node != lost) }
    }
}
