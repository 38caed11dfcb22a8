//! Detects and rejects a leader that does not commit required entries (rule P12).
//!
//! A properly elected leader can drop entries, such as its own isolation or an operator command, without
//! sending anything false. Every node learns of such entries independently and sees that its log lacks them.
//! It then rejects that leader for a while: it accepts no entries from it and grants it no pre-vote. If a
//! majority does so, it elects another leader. A minority only lags until the rejection ends. With a bare
//! majority left, no other node may be electable, so the nodes accept the old leader again after a few
//! seconds.
//!
//! A demoted node is rejected as leader too, with the same fallback.
//!
//! **Invariant.** A peer's claim alone never makes a node reject a leader: an order needs its operator's
//! signature, and an isolation its certificate. A node that lags, has stalled or hears too few peers does not
//! declare a leader stalled; it still rejects isolated and demoted leaders.
//!
//! Deliberately absent: demoting a stalled leader. A slow disk looks the same, and that server can keep
//! serving.

use crate::command::Command;
use crate::id::{NodeId, PublicKey};
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::limits::{
    LEADER_REACCEPTED_AFTER, LEADER_REJECTED_FOR, LEADER_REJECTED_FOR_MAX, LEADER_STALLED_AFTER,
    ORDER_WAITS_MAX, ORDERS_WAITING_MAX, PATIENCE,
};
use crate::marks::Mark;
use crate::mesh::{Effect, Mesh, Now, Task};
use crate::order::Order;
use crate::rules::Rule;
use crate::sign::Signed;
use crate::state::State;
use crate::time::{Instant, Span};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

/// Something that a leader has to commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Wait {
    /// The isolation of a node, for which a certificate exists.
    Isolation(NodeId),
    /// An order, by operator key and serial number.
    Order(PublicKey, u64),
    /// A plan that is not replaced again at once.
    Plan,
    /// An entry that this node's own planner has found to be due.
    Entry(&'static str),
}

/// The rejection of one leader.
#[derive(Clone, Copy, Debug)]
struct Rejection {
    since: Instant,
    until: Instant,
    /// Its length, which doubles each time.
    span: Span,
    /// What the leader did not commit.
    why: Wait,
}

/// The entries that this node waits for, and the leaders that it rejects.
#[derive(Debug, Default)]
pub(crate) struct StalledLeaders {
    /// Since when each entry has been pending under the current leader.
    waits: BTreeMap<Wait, Instant>,
    /// The pending orders, with their arrival times.
    orders: BTreeMap<Wait, (Instant, Signed<Order>)>,
    /// The applied index at which the orders were last checked.
    checked: u64,
    under: Option<NodeId>,
    rejections: BTreeMap<NodeId, Rejection>,
    /// Since when each demoted node has been rejected without another node leading.
    demoted_since: BTreeMap<NodeId, Instant>,
    /// The set in the last [`Task::RejectAsLeaders`].
    published: BTreeSet<NodeId>,
}

impl StalledLeaders {
    /// Whether `node` is rejected as a stalled leader.
    pub(crate) fn rejects_as_stalled(&self, now: Instant, node: NodeId) -> bool {
        self.rejections.get(&node).is_some_and(|rejection| now < rejection.until)
    }

    /// Rejects demoted nodes as leaders, but only briefly if no other node leads: the peers may not know of
    /// the demotion, or no other node may be electable.
    pub(crate) fn reject_demoted(
        &mut self,
        now: Instant,
        leader: Option<NodeId>,
        demoted: &BTreeSet<NodeId>,
    ) {
        self.demoted_since.retain(|node, _| demoted.contains(node));
        for node in demoted {
            let since = self.demoted_since.entry(*node).or_insert(now);
            if leader.is_some_and(|leader| leader != *node) {
                *since = now;
            }
        }
    }

    /// Whether `node` is rejected as leader because it is demoted.
    fn rejects_as_demoted(&self, now: Instant, node: NodeId) -> bool {
        self.demoted_since.get(&node).is_some_and(|since| now.since(*since) < LEADER_REACCEPTED_AFTER)
    }

    /// Tracks an order that the leader has not committed, unless it would be refused.
    pub(crate) fn order_waits(&mut self, now: Instant, state: &State, signed: Signed<Order>) {
        let Ok(order) = signed.verify(state.cluster) else { return };
        if self.orders.len() < ORDERS_WAITING_MAX && state.check_order(&signed).is_ok() {
            let wait = Wait::Order(signed.claimed_signer(), order.serial);
            self.orders.entry(wait).or_insert((now, signed));
        }
    }

    /// Updates the pending entries. The timers restart for each new leader.
    fn update_pending(&mut self, now: Instant, leader: Option<NodeId>, state: &State, isolations: &[NodeId]) {
        let unchanged = state.applied == self.checked;
        self.checked = state.applied;
        self.orders.retain(|_, (since, order)| {
            now.since(*since) < ORDER_WAITS_MAX && (unchanged || state.check_order(order).is_ok())
        });
        if self.under != leader {
            self.under = leader;
            self.waits.clear();
            // The node that submits them to the new leader announces them again.
            self.orders.clear();
        }
        let isolations = isolations.iter().copied().map(Wait::Isolation);
        let waits: BTreeSet<Wait> = self.orders.keys().copied().chain(isolations).collect();
        self.waits.retain(|wait, _| waits.contains(wait));
        for wait in waits {
            self.waits.entry(wait).or_insert(now);
        }
        let kept = |rejection: &Rejection| now < rejection.until.after(LEADER_REJECTED_FOR_MAX);
        self.rejections.retain(|node, rejection| kept(rejection) && state.members.contains_key(node));
    }

    /// Ends rejections that have not led to another leader, and restarts the timers.
    fn end_futile_rejections(&mut self, now: Instant, leader: Option<NodeId>) {
        let in_vain = |node: NodeId, rejection: &Rejection| {
            now < rejection.until
                && now.since(rejection.since) >= LEADER_REACCEPTED_AFTER
                && leader.is_none_or(|leader| leader == node)
        };
        for (node, rejection) in &mut self.rejections {
            if in_vain(*node, rejection) {
                Mark::LeaderReaccepted.hit();
                rejection.until = now;
                self.waits.clear();
            }
        }
    }

    /// An entry that has been pending for too long.
    fn overdue(&self, now: Instant) -> Option<Wait> {
        if !Rule::StalledLeader.holds() {
            return None;
        }
        self.waits.iter().find(|(_, since)| now.since(**since) >= LEADER_STALLED_AFTER).map(|(wait, _)| *wait)
    }

    /// Rejects `leader`. With more than `most` rejections no node might be electable, so the oldest one ends.
    fn reject(&mut self, now: Instant, leader: NodeId, why: Wait, most: usize) {
        Mark::LeaderRejected.hit();
        // Such a rejection would end at once, and so be doubled in each round of the loop.
        if most == 0 {
            return;
        }
        let before = self.rejections.get(&leader);
        let span = before.map_or(LEADER_REJECTED_FOR, |before| {
            Span::from_ns(before.span.as_ns().saturating_mul(2).min(LEADER_REJECTED_FOR_MAX.as_ns()))
        });
        self.rejections.insert(leader, Rejection { since: now, until: now.after(span), span, why });
        while self.rejections.values().filter(|rejection| now < rejection.until).count() > most {
            let all = self.rejections.values_mut().filter(|rejection| now < rejection.until);
            let Some(first) = all.min_by_key(|rejection| rejection.since) else { return };
            first.until = now;
        }
    }
}

impl Mesh {
    /// Whether `node` is rejected as leader: it is isolated, demoted or stalled, or it is this node and is
    /// transferring leadership or cannot write to its disk.
    pub(crate) fn is_rejected_as_leader(&self, now: Instant, node: NodeId) -> bool {
        self.is_unfit_to_lead(now, node) || self.stalled_leaders.rejects_as_stalled(now, node)
    }

    /// Whether `node` is rejected for another reason than a stall.
    fn is_unfit_to_lead(&self, now: Instant, node: NodeId) -> bool {
        let stores_nothing = || self.health.stores_nothing();
        let steps_down = node == self.me && (self.leader_transfer.has_stepped_down(now) || stores_nothing());
        let is_out = self.sanctions.isolated().contains(&node);
        is_out || steps_down || self.stalled_leaders.rejects_as_demoted(now, node)
    }

    /// The leader, if it is still heard. Raft keeps naming the last leader until this node votes for another,
    /// even if that leader is long gone.
    pub(crate) fn led_by(&self, now: Instant) -> Option<NodeId> {
        let leads = |leader: &NodeId| match *leader == self.me {
            true => self.raft.leading,
            false => self.election.has_heard_leader(now, PATIENCE),
        };
        self.raft.leader.filter(leads)
    }

    /// Rejects the leader if a required entry is overdue.
    pub(crate) fn check_leader_progress(&mut self, now: Now, out: &mut Vec<Effect>) {
        let isolations: Vec<NodeId> = self.unrecorded_isolations().map(|(node, _)| node).collect();
        let leader = self.raft.leader.filter(|leader| *leader != self.me);
        let led_by = self.led_by(now.at);
        self.stalled_leaders.end_futile_rejections(now.at, led_by);
        self.stalled_leaders.reject_demoted(now.at, led_by, self.sanctions.demoted());
        self.stalled_leaders.update_pending(now.at, leader, &self.state, &isolations);
        let endless = self.replanning.is_endless(now.at).then_some(Wait::Plan);
        let withheld = || self.due_entries.overdue(now.at, &self.state).map(Wait::Entry);
        if let (Some(leader), Some(why)) =
            (leader, self.stalled_leaders.overdue(now.at).or(endless).or_else(withheld))
            && !self.stalled_leaders.rejects_as_stalled(now.at, leader)
            && self.trusts_own_observations(now.at)
            && !self.lags()
            && self.is_replaceable(now.at, leader)
        {
            let most = self.state.config.voters.len().saturating_sub(1) / 2;
            self.stalled_leaders.reject(now.at, leader, why, most);
            self.due_entries.await_from(None);
            self.election.forget_rejected_leader(now.at);
        }
        self.publish_rejected_leaders(now.at, out);
    }

    /// Whether another node could be elected. If not, the voters that `leader` needs for its majority would
    /// reject it in turns, each for a stall that the other caused. A node that has stalled earlier counts, because
    /// a new rejection may end that one.
    fn is_replaceable(&self, now: Instant, leader: NodeId) -> bool {
        let others = self.state.config.voters.iter().filter(|voter| **voter != leader);
        let mut may_lead = others.filter(|voter| !self.is_unfit_to_lead(now, **voter));
        may_lead.any(|voter| *voter == self.me || self.hears(now, *voter))
    }

    /// Emits the set of rejected leaders if it has changed.
    pub(crate) fn publish_rejected_leaders(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let members = self.state.members.keys().copied();
        let all: BTreeSet<NodeId> = members.filter(|node| self.is_rejected_as_leader(now, *node)).collect();
        if all != self.stalled_leaders.published {
            self.stalled_leaders.published.clone_from(&all);
            out.push(Effect::Task(Task::RejectAsLeaders(all)));
        }
    }

    /// Whether half of the other voters, excluding the leader, have applied more than this node.
    fn lags(&self) -> bool {
        let others = self.state.config.voters.iter();
        let others = others.filter(|voter| **voter != self.me && Some(**voter) != self.raft.leader);
        let others: Vec<u64> =
            others.filter_map(|voter| Some(self.peer_table.rows().get(voter)?.report.log.applied)).collect();
        let ahead = others.iter().filter(|applied| **applied > self.state.applied).count();
        2 * ahead >= others.len().max(1)
    }

    /// The missing incident lines about stalled leaders.
    pub(crate) fn stalled_leader_notes(&self, now: Now) -> Vec<Command> {
        let open = |node| self.state.incidents.open(&IncidentKind::Neglect(node)).is_some();
        let note = |node, incident_text, closes| {
            Command::note(
                self.state.version,
                IncidentKind::Neglect(node),
                Some(incident_text),
                closes,
                now.unix_ms,
            )
        };
        // An isolated node has its own incident.
        let begun = self
            .stalled_leaders
            .rejections
            .iter()
            .filter(|(node, f)| now.at < f.until && !open(**node) && !self.state.is_isolated(**node));
        let begun = begun.map(|(node, rejection)| note(*node, self.stall_line(*node, rejection.why), false));
        let over = self
            .state
            .members
            .keys()
            .filter(|node| open(**node) && !self.stalled_leaders.rejects_as_stalled(now.at, **node));
        let again = |node| IncidentText::MayLeadAgain { node: self.state.name_of(node) };
        begun.chain(over.map(|node| note(*node, again(*node), true))).collect()
    }

    /// The incident line that names what the leader did not commit.
    fn stall_line(&self, node: NodeId, why: Wait) -> IncidentText {
        let (leader, seconds) = (self.state.name_of(node), LEADER_STALLED_AFTER.as_ms() / 1_000);
        match why {
            Wait::Isolation(isolated) => {
                IncidentText::LeftIsolation { leader, seconds, node: self.state.name_of(isolated) }
            }
            Wait::Order(operator, _) => match self.state.operators.get(&operator) {
                Some(known) => IncidentText::LeftOrder { leader, seconds, operator: known.name.clone() },
                None => IncidentText::LeftStrangersOrder { leader, seconds },
            },
            Wait::Plan => IncidentText::LeftPlan { leader, seconds },
            Wait::Entry(what) => IncidentText::LeftEntry { leader, what: what.into() },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rejection_ends_early_if_no_other_leader_is_elected() {
        let (bad, other) = (NodeId(2), NodeId(3));
        for (leader, rejected) in [(Some(bad), false), (None, false), (Some(other), true)] {
            let mut stalled_leaders = StalledLeaders::default();
            stalled_leaders.reject(Instant::ZERO, bad, Wait::Isolation(other), 1);
            let before = Instant::ZERO.after(Span::from_ms(LEADER_REACCEPTED_AFTER.as_ms() - 1));
            stalled_leaders.end_futile_rejections(before, leader);
            assert!(stalled_leaders.rejects_as_stalled(before, bad));
            let then = Instant::ZERO.after(LEADER_REACCEPTED_AFTER);
            stalled_leaders.end_futile_rejections(then, leader);
            assert_eq!(stalled_leaders.rejects_as_stalled(then, bad), rejected, "{leader:?}");
        }
    }

    #[test]
    fn stalls_with_two_voters_do_not_prolong_a_later_rejection() {
        let (bad, mut stalled_leaders) = (NodeId(2), StalledLeaders::default());
        for most in [0, 0, 0, 1] {
            stalled_leaders.reject(Instant::ZERO, bad, Wait::Plan, most);
            assert_eq!(stalled_leaders.rejects_as_stalled(Instant::ZERO, bad), most > 0);
        }
        assert!(!stalled_leaders.rejects_as_stalled(Instant::ZERO.after(LEADER_REJECTED_FOR), bad));
    }

    #[test]
    fn a_demoted_leader_is_refused_for_as_long_as_another_one_leads_and_a_little_longer() {
        let (bad, other) = (NodeId(2), NodeId(3));
        let at = |seconds: u64| Instant::ZERO.after(Span::from_ms(1_000 * seconds));
        let mut stalled_leaders = StalledLeaders::default();
        for (now, leader, rejected) in [
            (at(0), Some(bad), true),
            (at(9), Some(bad), true),
            (at(10), Some(bad), false),
            (at(20), Some(other), true),
            (at(100), Some(other), true),
            (at(109), None, true),
            (at(110), None, false),
        ] {
            stalled_leaders.reject_demoted(now, leader, &BTreeSet::from([bad]));
            assert_eq!(stalled_leaders.rejects_as_demoted(now, bad), rejected, "{now:?}");
        }
        stalled_leaders.reject_demoted(at(111), None, &BTreeSet::new());
        stalled_leaders.reject_demoted(at(200), None, &BTreeSet::from([bad]));
        assert!(stalled_leaders.rejects_as_demoted(at(200), bad), "another demotion");
    }
}
