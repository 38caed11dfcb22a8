//! The holder's side while the gate is open: renewal, moving to a newer plan, release and expiry.
//!
//! **Invariant.** `Close`, then `Remember`, then `Release`: the gate is closed before this node's own vote is
//! free, and before any peer learns of the release.

use super::bid::Bid;
use super::record::Held;
use super::{Lease, Message, Output, Verdict, View};
use crate::id::NodeId;
use crate::plan::Epoch;
use crate::time::{Instant, Span};
use alloc::{collections::BTreeSet, vec::Vec};
use core::net::IpAddr;

/// A release is repeated this often, because a lost one delays the takeover by a whole lease.
const RELEASE_REPEATS: u8 = 2;

/// The lease that this node holds.
#[derive(Clone, Debug)]
pub(super) struct Tenure {
    pub(super) bid: Bid,
    pub(super) until: Instant,
    /// The end of the lease without the third vote.
    pub(super) majority_until: Instant,
    /// The highest epoch requested while holding.
    pub(super) asked: Epoch,
    pub(super) address: IpAddr,
}

impl Tenure {
    /// Resumes the lease that the agent held before it restarted.
    pub(super) fn resume(held: &Held, now: Instant) -> Self {
        let bid = Bid::new(held.epoch, held.lease, now, false);
        let until = Instant::from_ns(held.until_ns);
        Self { bid, until, majority_until: until, asked: held.asked, address: held.address }
    }

    pub(super) fn to_held(&self) -> Held {
        let Self { bid, until, asked, address, .. } = self;
        Held { epoch: bid.epoch, asked: *asked, address: *address, lease: bid.lease, until_ns: until.as_ns() }
    }
}

/// A release that is being repeated.
#[derive(Clone, Debug)]
pub(super) struct ReleaseRetry {
    pub(super) at: Instant,
    every: Span,
    left: u8,
    audience: BTreeSet<NodeId>,
    message: Message,
}

impl Lease {
    /// Ends an expired lease; its epoch never opens again. Voters whose answers were lost may still be bound
    /// by this node's renewals, so it sends a release.
    pub(super) fn lapse(&mut self, now: Instant, view: &View<'_>, out: &mut Vec<Output>) {
        if self.tenure.as_ref().is_some_and(|tenure| tenure.until <= now) {
            self.let_go(now, view, None, out);
            self.candidacy.lapsed(now);
        }
    }

    /// Sends a renewal, if one is due.
    pub(super) fn hold(&mut self, now: Instant, view: &View<'_>, out: &mut Vec<Output>) {
        self.refresh(now, view);
        let Some(tenure) = self.tenure.as_mut().filter(|tenure| tenure.bid.ask_at <= now) else { return };
        let epoch = tenure.bid.epoch;
        tenure.bid.asked_at = Some(now);
        // Retry early if no voter answers: a lost message must not cost a third of the lease.
        tenure.bid.ask_at = now.after(tenure.bid.lease.part(8));
        let config_index = view.config.index;
        if view.votes() && self.voter.judge(now, view, view.me, epoch, config_index) == Verdict::Agreed {
            tenure.bid.agreed(view.config, view.me, config_index, now);
        }
        self.remember(out);
        self.extend(view, out);
        send_all(&audience(view, None), Message::Ask { epoch, config_index, seq: now.as_ns() }, out);
    }

    /// If a newer plan names the same holder, requests its epoch in addition to the renewals.
    fn refresh(&mut self, now: Instant, view: &View<'_>) {
        let (Some(tenure), None, Some(plan)) = (&mut self.tenure, &self.bid, view.sound_plan()) else {
            return;
        };
        let epoch = plan.epoch(0);
        let newer = epoch > tenure.bid.epoch && epoch.plan > tenure.bid.epoch.plan;
        let unused = self.voter.floor().is_none_or(|floor| epoch > floor);
        if newer && unused && plan.seat(0).is_some_and(|seat| seat.node == view.me) {
            tenure.asked = tenure.asked.max(epoch);
            self.bid = Some(Bid::new(epoch, plan.lease(), now, false));
        }
    }

    /// Extends the lease as far as the agreements allow.
    pub(super) fn extend(&mut self, view: &View<'_>, out: &mut Vec<Output>) {
        let Some(tenure) = &mut self.tenure else { return };
        tenure.majority_until = tenure.majority_until.max(tenure.bid.majority_until(self.rules, view));
        let Some(until) = tenure.bid.backed_until(self.rules, view).filter(|&until| until > tenure.until)
        else {
            return;
        };
        tenure.until = until;
        let answered = until.before(tenure.bid.lease);
        tenure.bid.ask_at = tenure.bid.ask_at.max(answered.after(tenure.bid.lease.part(3)));
        out.push(Output::Extend { epoch: tenure.bid.epoch, until });
    }

    /// Whether a newer plan replaces this node with `asker`.
    pub(super) fn is_wanted(&self, view: &View<'_>, asker: NodeId, epoch: Epoch) -> bool {
        let (Some(tenure), Some(plan)) = (&self.tenure, view.sound_plan()) else { return false };
        let newer = plan.index > tenure.bid.epoch.plan;
        newer && epoch == plan.epoch(0) && plan.seat(0).is_some_and(|seat| seat.node == asker)
    }

    /// Closes the gate, burns the requested epochs, and broadcasts a release.
    pub(super) fn let_go(
        &mut self,
        now: Instant,
        view: &View<'_>,
        next: Option<NodeId>,
        out: &mut Vec<Output>,
    ) {
        let Some(tenure) = self.tenure.take() else { return };
        self.bid = None;
        out.push(Output::Close { epoch: tenure.bid.epoch });
        self.voter.release(view.me, tenure.asked);
        self.voter.burn(tenure.asked);
        self.candidacy.released(view.me, next, now);
        self.remember(out);
        let message = Message::Release { epoch: tenure.asked, next };
        let audience = audience(view, next);
        send_all(&audience, message, out);
        let every = tenure.bid.lease.part(8);
        self.release_retry =
            Some(ReleaseRetry { at: now.after(every), every, left: RELEASE_REPEATS, audience, message });
    }

    pub(super) fn repeat_release(&mut self, now: Instant, out: &mut Vec<Output>) {
        let Some(release_retry) = self.release_retry.as_mut().filter(|release_retry| release_retry.at <= now)
        else {
            return;
        };
        send_all(&release_retry.audience, release_retry.message, out);
        release_retry.at = now.after(release_retry.every);
        release_retry.left = release_retry.left.saturating_sub(1);
        if release_retry.left == 0 {
            self.release_retry = None;
        }
    }
}

/// The recipients of lease messages: the voters, the nodes in the plan, and `also`, except this node.
pub(super) fn audience(view: &View<'_>, also: Option<NodeId>) -> BTreeSet<NodeId> {
    let seated = view.sound_plan().into_iter().flat_map(|plan| plan.seats.iter().map(|seat| seat.node));
    let mut nodes: BTreeSet<NodeId> = view.config.voters.iter().copied().chain(seated).chain(also).collect();
    nodes.remove(&view.me);
    nodes
}

pub(super) fn send_all(to: &BTreeSet<NodeId>, message: Message, out: &mut Vec<Output>) {
    out.extend(to.iter().map(|&to| Output::Send { to, message }));
}
