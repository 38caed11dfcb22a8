//! Rule P19: while one of three voters is lost, only the holder votes. So the loss of the other one stops nothing.
//!
//! That is a bet: the site is down if the holder is lost next. A lost web server has no current data, so little is risked. A lost witness is
//! probably rebooting, and the standby could take over once it is back.
//!
//! **Invariant.** These are two ordinary changes of the voters, so P2 keeps the proof of one holder. Each needs the signed word of both
//! remaining nodes, so no node can take the votes by itself.

use super::State;
use crate::codec::versions::MeshVersion;
use crate::id::NodeId;
use crate::incident::IncidentKind;
use crate::limits::CAUGHT_UP_ENTRIES;
use crate::report::Report;
use crate::rules::Rule;
use alloc::collections::{BTreeMap, BTreeSet};

/// Longer than most reboots. Both changes must be over within a minute.
const LOST_AFTER_MS: u32 = 30_000;
const WITNESS_LOST_AFTER_MS: u32 = 3_600_000;
/// The first mesh version in which the holder votes alone only if that is the better bet.
const BETTER_BET_SINCE: MeshVersion = MeshVersion(23);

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
                    && report
                        .reach_of(lost)
                        .is_some_and(|reach| reach.heard_ms_ago >= self.lost_after_ms(lost))
            })
        };
        if !all.contains(&holder) || !voters.is_subset(&all) || self.quarantines.contains_key(&holder) {
            return None;
        }
        if self.version >= BETTER_BET_SINCE && !self.may_vote_alone(holder, reports) {
            return None;
        }
        let others = || all.iter().copied().filter(|node| *node != holder);
        let lost = others().find(|lost| all.iter().all(|node| node == lost || misses(node, *lost)))?;
        if voters.contains(&lost) { Some(lost) } else { others().find(|node| *node != lost) }
    }

    /// Two voters stop with the loss of either. So the third gets its vote back even if only one of them hears it.
    pub(super) fn may_be_third(&self, node: NodeId, reports: &BTreeMap<NodeId, Report>) -> bool {
        let voters = &self.config.voters;
        let is_heard = voters.iter().filter_map(|voter| reports.get(voter)).any(|report| report.hears(node));
        self.version >= BETTER_BET_SINCE && self.three_voters().is_some() && voters.len() == 2 && is_heard
    }

    /// Once the first vote is gone, the second follows soon: two voters are worse than one or three.
    fn lost_after_ms(&self, node: NodeId) -> u32 {
        let is_voting_witness = !self.is_server(node) && self.config.voters.contains(&node);
        if is_voting_witness && self.version >= BETTER_BET_SINCE && Rule::WitnessReturns.holds() {
            WITNESS_LOST_AFTER_MS
        } else {
            LOST_AFTER_MS
        }
    }

    /// Nobody could take the site from a holder that is hostile, or give it to the server that has its database.
    fn may_vote_alone(&self, holder: NodeId, reports: &BTreeMap<NodeId, Report>) -> bool {
        let suspicions = [
            IncidentKind::Demoted,
            IncidentKind::OutboundFlood,
            IncidentKind::Access,
            IncidentKind::HostKey,
            IncidentKind::Copied,
        ];
        let floods = reports.get(&holder).and_then(|report| report.traffic.flood.as_ref());
        let is_suspect = floods.is_some_and(|flood| flood.ended_unix_ms.is_none())
            || suspicions.into_iter().any(|kind| self.incidents.open(&kind(holder)).is_some());
        let has_data = self.plans.keys().all(|endpoint| self.database_lacking_on(endpoint, holder).is_none());
        has_data && !(is_suspect && Rule::Suspicion.holds())
    }
}
