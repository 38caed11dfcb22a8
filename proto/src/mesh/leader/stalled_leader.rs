//! Whether the leader commits what has to be committed (DESIGN §11 P12).
//!
//! A leader that was elected lawfully, and says nothing false, can still leave undone what it does not like: the
//! isolation of its own host, the order of an operator. Nothing that it sends shows that. But every node knows of such
//! things by itself, and sees in its own log that they do not come; so each one forsakes that leader for a while by
//! itself, takes nothing from it as a leader, and grants it no pre-vote. More than half of the voters together elect
//! another one; fewer change nothing but their own logs, which lag until the time is over. Unless the leader needs them:
//! where only a bare majority is left, nobody else may be electable, and then they come back to it after a few seconds.
//!
//! Whoever is demoted leads nobody either, with the same way back.
//!
//! **Invariant.** Nobody else's word makes a node forsake a leader: an order counts only with its operator's signature, and
//! an isolation with its certificate. Whoever lags, was stalled, or hears too few of the others forsakes nobody.
//!
//! Deliberately absent: demotion. A slow disk looks the same, and its server may go on serving.

use crate::command::Command;
use crate::id::{NodeId, PublicKey};
use crate::incident::Matter;
use crate::limits::{
    FORSAKEN, FORSAKEN_IN_VAIN, FORSAKEN_MAX, NEGLECT_AFTER, ORDER_WAITS_MAX, ORDERS_WAITING_MAX, PATIENCE,
};
use crate::marks::Mark;
use crate::mesh::{Effect, Mesh, Now, Task};
use crate::order::Order;
use crate::remark::Remark;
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
    /// The isolation of this node, of which there is a certificate.
    Isolation(NodeId),
    /// The order of that operator with that serial number.
    Order(PublicKey, u64),
    /// An end of planning an endpoint anew.
    Plan,
}

/// A leader that was forsaken.
#[derive(Clone, Copy, Debug)]
struct Forsaken {
    /// Since when.
    since: Instant,
    /// Until when nothing is taken from it.
    until: Instant,
    /// For how long that was; the next time it is twice as long.
    span: Span,
    /// What it left undone.
    why: Wait,
}

/// What this node waits for, and whom it has stopped waiting for.
#[derive(Debug, Default)]
pub(crate) struct StalledLeaders {
    /// Since when each of them waits, under this leader.
    waits: BTreeMap<Wait, Instant>,
    /// Orders, and when each was first heard of.
    orders: BTreeMap<Wait, (Instant, Signed<Order>)>,
    /// The entry after which they were all still to be carried out.
    checked: u64,
    under: Option<NodeId>,
    forsaken: BTreeMap<NodeId, Forsaken>,
    /// Since when each demoted node is refused as a leader while nobody else leads.
    refused: BTreeMap<NodeId, Instant>,
    /// As it was told last.
    told: BTreeSet<NodeId>,
}

impl StalledLeaders {
    /// Whether nothing is taken from this node as a leader.
    pub(crate) fn forsakes(&self, now: Instant, node: NodeId) -> bool {
        self.forsaken.get(&node).is_some_and(|forsaken| now < forsaken.until)
    }

    /// Whoever is demoted is refused, too, but not for long where nobody else leads: this node may be alone with what it has heard
    /// against that one, or nobody else may be electable.
    pub(crate) fn refuse(&mut self, now: Instant, leader: Option<NodeId>, demoted: &BTreeSet<NodeId>) {
        self.refused.retain(|node, _| demoted.contains(node));
        for node in demoted {
            let since = self.refused.entry(*node).or_insert(now);
            if leader.is_some_and(|leader| leader != *node) {
                *since = now;
            }
        }
    }

    /// Whether a node is refused as a leader for being demoted.
    fn refuses(&self, now: Instant, node: NodeId) -> bool {
        self.refused.get(&node).is_some_and(|since| now.since(*since) < FORSAKEN_IN_VAIN)
    }

    /// An order that the leader was given and has not committed; one that would be refused is not waited for.
    pub(crate) fn order_waits(&mut self, now: Instant, state: &State, signed: Signed<Order>) {
        let Ok(order) = signed.verify(state.cluster) else { return };
        if self.orders.len() < ORDERS_WAITING_MAX && state.check_order(&signed).is_ok() {
            let wait = Wait::Order(signed.claimed_signer(), order.serial);
            self.orders.entry(wait).or_insert((now, signed));
        }
    }

    /// What waits now, in place of what waited: what is done is forgotten, and every leader has its own time.
    fn look(&mut self, now: Instant, leader: Option<NodeId>, state: &State, isolations: &[NodeId]) {
        let unchanged = state.applied == self.checked;
        self.checked = state.applied;
        self.orders.retain(|_, (since, order)| {
            now.since(*since) < ORDER_WAITS_MAX && (unchanged || state.check_order(order).is_ok())
        });
        if self.under != leader {
            self.under = leader;
            self.waits.clear();
            // Whoever gives them to the next one tells.
            self.orders.clear();
        }
        let isolations = isolations.iter().copied().map(Wait::Isolation);
        let waits: BTreeSet<Wait> = self.orders.keys().copied().chain(isolations).collect();
        self.waits.retain(|wait, _| waits.contains(wait));
        for wait in waits {
            self.waits.entry(wait).or_insert(now);
        }
        let kept = |forsaken: &Forsaken| now < forsaken.until.after(FORSAKEN_MAX);
        self.forsaken.retain(|node, forsaken| kept(forsaken) && state.members.contains_key(node));
    }

    /// Comes back to whom it forsook in vain, since nobody else leads by now; what waits has its time anew.
    fn forgive_in_vain(&mut self, now: Instant, leader: Option<NodeId>) {
        let in_vain = |node: NodeId, forsaken: &Forsaken| {
            now < forsaken.until
                && now.since(forsaken.since) >= FORSAKEN_IN_VAIN
                && leader.is_none_or(|leader| leader == node)
        };
        for (node, forsaken) in &mut self.forsaken {
            if in_vain(*node, forsaken) {
                Mark::ForsakenInVain.hit();
                forsaken.until = now;
                self.waits.clear();
            }
        }
    }

    /// What has waited for too long.
    fn overdue(&self, now: Instant) -> Option<Wait> {
        if !Rule::StalledLeader.holds() {
            return None;
        }
        self.waits.iter().find(|(_, since)| now.since(**since) >= NEGLECT_AFTER).map(|(wait, _)| *wait)
    }

    /// Forsakes `leader`. With more than `most` at a time, nobody might be left whom a majority elects: the one that was
    /// forsaken first is forgiven for it.
    fn forsake(&mut self, now: Instant, leader: NodeId, why: Wait, most: usize) {
        Mark::Forsaken.hit();
        let before = self.forsaken.get(&leader);
        let span = before.map_or(FORSAKEN, |before| {
            Span::from_ns(before.span.as_ns().saturating_mul(2).min(FORSAKEN_MAX.as_ns()))
        });
        self.forsaken.insert(leader, Forsaken { since: now, until: now.after(span), span, why });
        while self.forsaken.values().filter(|forsaken| now < forsaken.until).count() > most {
            let all = self.forsaken.values_mut().filter(|forsaken| now < forsaken.until);
            let Some(first) = all.min_by_key(|forsaken| forsaken.since) else { return };
            first.until = now;
        }
    }
}

impl Mesh {
    /// Whether nothing is taken from this node as a leader, because it was cut off, is demoted, was forsaken or gives way, as it does
    /// while its disk takes no writes.
    pub(crate) fn leads_nobody(&self, now: Instant, node: NodeId) -> bool {
        let stores_nothing = || self.unwell.iter().any(|it| it.stores_nothing());
        let gives_way = node == self.me && (self.leader_transfer.is_aside(now) || stores_nothing());
        let is_out = self.judging.outcasts().contains(&node);
        is_out
            || gives_way
            || self.stalled_leaders.refuses(now, node)
            || self.stalled_leaders.forsakes(now, node)
    }

    /// Who leads and is heard. Consensus names the last leader until this node votes for somebody else, also when that one is long gone.
    pub(crate) fn led_by(&self, now: Instant) -> Option<NodeId> {
        let leads = |leader: &NodeId| match *leader == self.me {
            true => self.raft.leading,
            false => self.election.has_heard_leader(now, PATIENCE),
        };
        self.raft.leader.filter(leads)
    }

    /// Looks whether the leader leaves something undone.
    pub(crate) fn mind_neglect(&mut self, now: Now, out: &mut Vec<Effect>) {
        let isolations: Vec<NodeId> = self.unrecorded_isolations().map(|(node, _)| node).collect();
        let leader = self.raft.leader.filter(|leader| *leader != self.me);
        let led_by = self.led_by(now.at);
        self.stalled_leaders.forgive_in_vain(now.at, led_by);
        self.stalled_leaders.refuse(now.at, led_by, self.judging.demoted());
        self.stalled_leaders.look(now.at, leader, &self.state, &isolations);
        let endless = self.replanning.is_endless(now.at).then_some(Wait::Plan);
        if let (Some(leader), Some(why)) = (leader, self.stalled_leaders.overdue(now.at).or(endless))
            && !self.stalled_leaders.forsakes(now.at, leader)
            && self.is_well(now.at)
            && !self.lags()
            && self.is_replaceable(now.at, leader)
        {
            let most = self.state.config.voters.len().saturating_sub(1) / 2;
            self.stalled_leaders.forsake(now.at, leader, why, most);
            self.election.forsake_leader(now.at);
        }
        self.tell_forsaken(now.at, out);
    }

    /// Whether anybody could be elected in the place of `leader`. If not, those without whom it has no majority would forsake it in
    /// turns, each for what could not be done while the other one was away.
    fn is_replaceable(&self, now: Instant, leader: NodeId) -> bool {
        let others = self.state.config.voters.iter().filter(|voter| **voter != leader);
        let mut may_lead = others.filter(|voter| !self.leads_nobody(now, **voter));
        may_lead.any(|voter| *voter == self.me || self.hears(now, *voter))
    }

    /// Tells from whom nothing is taken as a leader, if that changed.
    pub(crate) fn tell_forsaken(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let members = self.state.members.keys().copied();
        let all: BTreeSet<NodeId> = members.filter(|node| self.leads_nobody(now, *node)).collect();
        if all != self.stalled_leaders.told {
            self.stalled_leaders.told.clone_from(&all);
            out.push(Effect::Task(Task::RejectAsLeaders(all)));
        }
    }

    /// Whether half of the others have applied more than this node has; the leader's own word does not count.
    fn lags(&self) -> bool {
        let others = self.state.config.voters.iter();
        let others = others.filter(|voter| **voter != self.me && Some(**voter) != self.raft.leader);
        let others: Vec<u64> =
            others.filter_map(|voter| Some(self.rows.get(voter)?.report.log.applied)).collect();
        let ahead = others.iter().filter(|applied| **applied > self.state.applied).count();
        2 * ahead >= others.len().max(1)
    }

    /// What the incidents should say of leaders that were forsaken.
    pub(crate) fn neglect_untold(&self, now: Now) -> Vec<Command> {
        let open = |node| self.state.incidents.open(&Matter::Neglect(node)).is_some();
        let note = |node, remark, closes| {
            Command::note(self.state.version, Matter::Neglect(node), Some(remark), closes, now.unix_ms)
        };
        // What those did that were cut off is told there.
        let begun = self
            .stalled_leaders
            .forsaken
            .iter()
            .filter(|(node, f)| now.at < f.until && !open(**node) && !self.state.is_isolated(**node));
        let begun = begun.map(|(node, forsaken)| note(*node, self.reproach(*node, forsaken.why), false));
        let over = self
            .state
            .members
            .keys()
            .filter(|node| open(**node) && !self.stalled_leaders.forsakes(now.at, **node));
        let again = |node| Remark::MayLeadAgain { node: self.state.name_of(node) };
        begun.chain(over.map(|node| note(*node, again(*node), true))).collect()
    }

    /// "b led, and left undone for 3 s: the isolation of c; another one was elected".
    fn reproach(&self, node: NodeId, why: Wait) -> Remark {
        let (leader, seconds) = (self.state.name_of(node), NEGLECT_AFTER.as_ms() / 1_000);
        match why {
            Wait::Isolation(outcast) => {
                Remark::LeftIsolation { leader, seconds, node: self.state.name_of(outcast) }
            }
            Wait::Order(operator, _) => match self.state.operators.get(&operator) {
                Some(known) => Remark::LeftOrder { leader, seconds, operator: known.name.clone() },
                None => Remark::LeftStrangersOrder { leader, seconds },
            },
            Wait::Plan => Remark::LeftPlan { leader, seconds },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_that_nobody_was_elected_in_place_of_gets_another_chance() {
        let (bad, other) = (NodeId(2), NodeId(3));
        for (leader, forsaken) in [(Some(bad), false), (None, false), (Some(other), true)] {
            let mut stalled_leaders = StalledLeaders::default();
            stalled_leaders.forsake(Instant::ZERO, bad, Wait::Isolation(other), 1);
            let before = Instant::ZERO.after(Span::from_ms(FORSAKEN_IN_VAIN.as_ms() - 1));
            stalled_leaders.forgive_in_vain(before, leader);
            assert!(stalled_leaders.forsakes(before, bad));
            let then = Instant::ZERO.after(FORSAKEN_IN_VAIN);
            stalled_leaders.forgive_in_vain(then, leader);
            assert_eq!(stalled_leaders.forsakes(then, bad), forsaken, "{leader:?}");
        }
    }

    #[test]
    fn a_demoted_leader_is_refused_for_as_long_as_another_one_leads_and_a_little_longer() {
        let (bad, other) = (NodeId(2), NodeId(3));
        let at = |seconds: u64| Instant::ZERO.after(Span::from_ms(1_000 * seconds));
        let mut stalled_leaders = StalledLeaders::default();
        for (now, leader, refused) in [
            (at(0), Some(bad), true),
            (at(9), Some(bad), true),
            (at(10), Some(bad), false),
            (at(20), Some(other), true),
            (at(100), Some(other), true),
            (at(109), None, true),
            (at(110), None, false),
        ] {
            stalled_leaders.refuse(now, leader, &BTreeSet::from([bad]));
            assert_eq!(stalled_leaders.refuses(now, bad), refused, "{now:?}");
        }
        stalled_leaders.refuse(at(111), None, &BTreeSet::new());
        stalled_leaders.refuse(at(200), None, &BTreeSet::from([bad]));
        assert!(stalled_leaders.refuses(at(200), bad), "another demotion");
    }
}
