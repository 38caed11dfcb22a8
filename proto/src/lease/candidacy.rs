//! Candidacy timing: when, and under which epoch, a node other than the holder requests the lease.
//!
//! Nothing here can cause two holders; it only decides how fast a takeover is. The first successor asks as
//! soon as its own promise has expired. Each further successor waits one step longer, so that they do not
//! split the votes.
//!
//! **Invariant.** A candidate requests only epochs that the plan assigns to it, above every epoch that it has
//! agreed to, burned, or heard of.

use super::tiebreaker::HEAD_START;
use super::voter::{RANK_JUMP_MAX, Voter};
use super::{Readiness, Rules, View};
use crate::id::NodeId;
use crate::plan::Epoch;
use crate::rules::Rule;
use crate::time::{Instant, Span};

const STAGGER_MIN: Span = Span::from_ms(20);
/// How many ranks above its own highest epoch a node accepts from a peer; well below the voters' limit.
const PEER_RANK_JUMP_MAX: u32 = RANK_JUMP_MAX / 16;
const ATTEMPTS_COUNTED_MAX: u64 = 16;

#[derive(Clone, Debug)]
pub(crate) struct Candidacy {
    plan_index: u64,
    /// Since when only the order of successors delays this node's request.
    since: Instant,
    /// The highest epoch of the current plan that a peer is known to use.
    heard: Epoch,
    /// The earliest retry, according to the refusals.
    retry_at: Instant,
    /// Failed attempts in a row.
    attempts: u64,
    /// Failed attempts under this plan. Candidates whose requests cross could refuse each other for ever, so
    /// later successors wait longer each time.
    plan_attempts: u64,
    /// The successor that the last release named.
    named: Option<NodeId>,
    /// The holder according to the voters or to its renewals, and the end of the promises.
    holder: Option<(NodeId, Instant)>,
    others_turn: Option<Turn>,
    /// The time of the last attempt, if it got no answer. No request is sent until a voter is heard again.
    unanswered: Option<Instant>,
    /// This node was the last holder, and its lease expired.
    lapsed: bool,
}

/// Other nodes are requesting the lease, and this node waits for them.
#[derive(Clone, Copy, Debug)]
struct Turn {
    /// The node that asked last.
    node: NodeId,
    begun: Instant,
    until: Instant,
}

/// The next lease request and its start time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Claim {
    pub(crate) epoch: Epoch,
    pub(crate) at: Instant,
    /// Send a step-down request to the holder instead of asking the voters.
    pub(crate) step_down: bool,
}

/// Whom a successor asks to step down.
#[derive(Clone, Copy, Debug)]
pub(crate) enum StepDownTarget {
    Holder(NodeId),
    /// A non-voter may be bound to a candidate that asks in vain, and that never releases it. It then does not know the holder.
    Everybody,
}

impl Candidacy {
    pub(crate) fn start(now: Instant) -> Self {
        Self {
            plan_index: 0,
            since: now,
            heard: Epoch::default(),
            retry_at: Instant::ZERO,
            attempts: 0,
            plan_attempts: 0,
            named: None,
            holder: None,
            others_turn: None,
            unanswered: None,
            lapsed: false,
        }
    }

    /// Starts over when a newer plan is applied.
    pub(crate) fn observe(&mut self, plan_index: u64, now: Instant) {
        if plan_index > self.plan_index {
            let Self { holder, unanswered, .. } = *self;
            *self = Self { plan_index, since: now, holder, unanswered, ..Self::start(now) };
        }
    }

    /// Records that a peer uses `epoch`. Ignored if it is far above this node's own highest epoch, so that a
    /// hostile node cannot push candidates beyond the ranks that voters accept.
    pub(crate) fn hear(&mut self, view: &View<'_>, voter: &Voter, epoch: Epoch) {
        let current = view.plan.is_some_and(|plan| plan.index == epoch.plan);
        let own = voter.highest();
        let known = if own.plan == epoch.plan { own.rank } else { 0 };
        if current && epoch > self.heard && epoch.rank <= known.saturating_add(PEER_RANK_JUMP_MAX) {
            self.heard = epoch;
        }
    }

    pub(crate) const fn heard(&self) -> Epoch {
        self.heard
    }

    /// Waits for a while because the successor `node` is requesting the lease, to avoid a split vote.
    pub(crate) fn hold_back(&mut self, view: &View<'_>, node: NodeId, now: Instant) {
        let Some(plan) = view.plan else { return };
        let begun = self.others_turn.filter(|turn| now <= turn.until).map_or(now, |turn| turn.begun);
        let lease = view.lease(plan.lease());
        let until = now.after(lease.part(2)).min(begun.after(lease.times(2)));
        self.others_turn = Some(Turn { node, begun, until });
    }

    /// Records the holder that the voters named, and the end of their promises.
    pub(crate) fn hear_holder(&mut self, holder: NodeId, until: Instant) {
        self.holder = Some((holder, until));
    }

    /// Records that the voter has agreed to `epoch`. A holder that keeps renewing a lease of an earlier plan than its promise has
    /// forgotten its newer request in a restart. That promise would keep this node from ever asking it to step down.
    pub(crate) fn hear_renewal(&mut self, view: &View<'_>, voter: &Voter, epoch: Epoch, now: Instant) {
        let (Some(plan), Some(promise)) = (view.plan, voter.promise()) else { return };
        let has_had_time = now >= self.since.after(view.lease(plan.lease()).times(2));
        if epoch.plan < promise.epoch.plan && has_had_time {
            self.hear_holder(promise.to, promise.end());
        }
    }

    /// Whether `node` is the holder that a refusal or a renewal named.
    pub(crate) fn believes_holder(&self, node: NodeId) -> bool {
        self.holder.is_some_and(|(holder, _)| holder == node)
    }

    /// This node's lease expired because too few voters answered.
    pub(crate) fn lapsed(&mut self, now: Instant) {
        (self.since, self.unanswered, self.plan_attempts) = (now, Some(now), 0);
        self.lapsed = true;
    }

    /// The request got no answer. A node that can send but not receive must stop, or it would keep binding
    /// the voters without knowing.
    pub(crate) fn mark_unanswered(&mut self, now: Instant) {
        self.unanswered = Some(now);
    }

    /// Allows requests again once another voter was heard, or this node's vote is enough.
    pub(crate) fn listen(&mut self, rules: Rules, view: &View<'_>) {
        self.unanswered = self.unanswered.filter(|&since| view.heard <= since && !view.is_enough(rules));
    }

    /// Whether this node waits for a message from any voter.
    pub(crate) const fn awaits_contact(&self) -> bool {
        self.unanswered.is_some()
    }

    /// An agreement was given: resets the back-off.
    pub(crate) fn settle(&mut self) {
        (self.attempts, self.named, self.lapsed) = (0, None, false);
        self.retry_at = Instant::ZERO;
    }

    /// `from` released the lease and may have named a successor.
    pub(crate) fn released(&mut self, from: NodeId, next: Option<NodeId>, now: Instant) {
        if self.holder.is_some_and(|(holder, _)| holder == from) {
            self.holder = None;
        }
        // A candidate that yields to another one releases too. If that ended the other's turn, this node would outbid it, and three
        // candidates could yield to each other for ever.
        if next.is_some() || self.others_turn.is_some_and(|turn| turn.node == from) {
            self.others_turn = None;
        }
        (self.since, self.named, self.retry_at) = (now, next, now);
    }

    /// An attempt failed: retries after `at`, with a growing back-off.
    pub(crate) fn failed(&mut self, view: &View<'_>, at: Instant) {
        self.attempts = self.attempts.saturating_add(1).min(ATTEMPTS_COUNTED_MAX);
        self.plan_attempts = self.plan_attempts.saturating_add(1).min(ATTEMPTS_COUNTED_MAX);
        let lease = view.plan.map_or(Span::ZERO, |plan| view.lease(plan.lease()));
        self.retry_at = at.after(lease.part(8).times(self.attempts.saturating_sub(1)));
        self.named = None;
    }

    /// When a node other than the holder asks for the third vote. A node that could not use it leaves it to
    /// the other voter.
    pub(crate) fn needs_third_vote_at(&self, rules: Rules, view: &View<'_>, voter: &Voter) -> Instant {
        if self
            .first_rank(rules, view, voter)
            .and_then(|first| view.plan?.rank_from(view.me, first))
            .is_none()
        {
            return Instant::NEVER;
        }
        let free = voter.promise().map_or(self.since, |promise| promise.end().max(self.since));
        if self.lapsed { self.since } else { free.after(HEAD_START) }
    }

    /// The first unused rank of the plan, if this node may ask under that plan.
    fn first_rank(&self, rules: Rules, view: &View<'_>, voter: &Voter) -> Option<u32> {
        let plan = view.valid_plan()?;
        if view.readiness == Readiness::Never || (rules.has(Rule::P2) && !view.config.admits(plan.index)) {
            return None;
        }
        let heard = if rules.has(Rule::P8) { self.heard } else { Epoch::default() };
        let floor = voter.floor().map_or(heard, |floor| floor.max(heard));
        match floor.plan.cmp(&plan.index) {
            core::cmp::Ordering::Less => Some(0),
            core::cmp::Ordering::Equal => floor.rank.checked_add(1),
            core::cmp::Ordering::Greater => None,
        }
    }

    /// This node's next request, if it may make one.
    pub(crate) fn claim(&self, rules: Rules, view: &View<'_>, voter: &Voter, now: Instant) -> Option<Claim> {
        let first = self.first_rank(rules, view, voter).filter(|_| !self.awaits_contact())?;
        let plan = view.plan?;
        let lease = view.lease(plan.lease());
        let patience = if view.readiness == Readiness::Reluctant { lease.times(2) } else { Span::ZERO };
        let rank = plan.rank_from(view.me, first)?;
        let epoch = plan.epoch(rank);
        if self.step_down_target(view, voter, epoch, now).is_some() {
            return Some(Claim { epoch, at: now, step_down: true });
        }
        let silence = if view.votes() { voter.silent_until(view) } else { Instant::ZERO };
        let last_promise = voter.promise().filter(|promise| promise.to != view.me);
        let free = last_promise.map_or(Instant::ZERO, |promise| promise.end());
        let turn = self.others_turn.map_or(Instant::ZERO, |turn| turn.until);
        let from = self.since.max(free).max(silence).max(turn);
        let at = match self.named {
            Some(next) if next == view.me => from,
            Some(_) => from.after(self.stagger(lease, rank - first)).after(patience).after(lease),
            None => from.after(self.stagger(lease, rank - first)).after(patience),
        };
        Some(Claim { epoch, at: at.max(self.retry_at), step_down: false })
    }

    /// The holder to send a step-down request to, if the current plan replaces it with this node.
    pub(crate) fn step_down_target(
        &self,
        view: &View<'_>,
        voter: &Voter,
        epoch: Epoch,
        now: Instant,
    ) -> Option<StepDownTarget> {
        if view.readiness != Readiness::Ready || view.plan?.intended_holder_at(epoch).is_none() {
            return None;
        }
        let said = self.holder.filter(|&(holder, until)| holder != view.me && now < until);
        match voter.bound(view.me, now) {
            Some(promise) if promise.epoch.plan < epoch.plan => Some(StepDownTarget::Holder(promise.to)),
            Some(_) if !view.votes() => Some(StepDownTarget::Everybody),
            Some(_) | None => said.map(|(holder, _)| StepDownTarget::Holder(holder)),
        }
    }

    fn stagger(&self, lease: Span, seats: u32) -> Span {
        lease.part(8).max(STAGGER_MIN).times(u64::from(seats)).times(1 + self.plan_attempts)
    }
}
