//! The holder's side while the gate is open: renewal, moving to a newer plan, release and expiry.
//!
//! **Invariant.** `Close`, then `Remember`, then `Release`: the gate is closed before this node's own vote is
//! free, and before any peer learns of the release.

use super::record::Held;
use super::request::{LeaseRequest, Prolongation};
use super::{Lease, Message, Output, Verdict, View};
use crate::id::NodeId;
use crate::plan::{Epoch, Plan};
use crate::time::{Instant, Span};
use alloc::{collections::BTreeSet, vec::Vec};
use core::net::IpAddr;

/// A release is repeated this often, because a lost one delays the takeover by a whole lease.
const RELEASE_REPEATS: u8 = 2;

/// The lease that this node holds.
#[derive(Clone, Debug)]
pub(super) struct HeldLease {
    pub(super) request: LeaseRequest,
    pub(super) until: Instant,
    /// The end of the lease without the third vote.
    pub(super) majority_until: Instant,
    /// The highest epoch requested while holding.
    pub(super) asked: Epoch,
    pub(super) address: IpAddr,
    pub(super) prolongation: Prolongation,
    /// Of the first renewal that no majority has answered: when it was due, and the end that it has asked for.
    pub(super) unanswered: Option<(Instant, Instant)>,
}

impl HeldLease {
    /// Resumes the lease that the agent held before it restarted.
    pub(super) fn resume(held: &Held, now: Instant) -> Self {
        let request = LeaseRequest::new(held.epoch, held.lease, now, false);
        let until = Instant::from_ns(held.until_ns);
        let Held { asked, address, .. } = *held;
        let (prolongation, unanswered) = (Prolongation::Unwanted, None);
        Self { request, until, majority_until: until, asked, address, prolongation, unanswered }
    }

    pub(super) fn to_held(&self) -> Held {
        let Self { request, until, asked, address, .. } = self;
        Held {
            epoch: request.epoch,
            asked: *asked,
            address: *address,
            lease: request.planned,
            until_ns: until.as_ns(),
        }
    }
}

/// A release that is being repeated.
#[derive(Clone, Debug)]
pub(super) struct ReleaseRetry {
    pub(super) at: Instant,
    every: Span,
    left: u8,
    recipients: BTreeSet<NodeId>,
    message: Message,
}

impl Lease {
    /// Ends an expired lease; its epoch never opens again. Voters whose answers were lost may still be bound
    /// by this node's renewals, so it sends a release.
    pub(super) fn lapse(&mut self, now: Instant, view: &View<'_>, out: &mut Vec<Output>) {
        if let Some(held_lease) = self.held_lease.as_ref().filter(|held_lease| held_lease.until <= now) {
            let due = held_lease.unanswered.map_or(held_lease.request.ask_at, |(due, _)| due);
            self.delay = self.delay.max(now.since(due));
            self.close_and_release(now, view, None, out);
            self.candidacy.lapsed(now);
        }
    }

    /// Sends a renewal, if one is due.
    pub(super) fn hold(&mut self, now: Instant, view: &View<'_>, out: &mut Vec<Output>) {
        let asked = self.held_lease.as_ref().map(|held_lease| held_lease.asked);
        self.refresh(now, view);
        self.outbid(now, view);
        if asked != self.held_lease.as_ref().map(|held_lease| held_lease.asked) {
            self.remember(out);
        }
        let Some(held_lease) = self.held_lease.as_mut().filter(|held_lease| held_lease.request.ask_at <= now)
        else {
            return;
        };
        let (epoch, lease, length) = (held_lease.request.epoch, held_lease.request.lease(view), view.length);
        held_lease.unanswered.get_or_insert((held_lease.request.ask_at, now.after(lease)));
        held_lease.request.asked_at = Some(now);
        // Retry early if no voter answers: a lost message must not cost a third of the lease.
        held_lease.request.ask_at = now.after(lease.part(8));
        let config_index = view.config.index;
        if view.votes()
            && self.voter.judge(now, view, view.me, epoch, config_index, length) == Verdict::Agreed
        {
            held_lease.request.agreed(view.config, view.me, config_index, now, length);
        }
        self.remember(out);
        self.extend(now, view, out);
        send_all(
            &recipients(view, None),
            Message::Ask { epoch, config_index, seq: now.as_ns(), length },
            out,
        );
    }

    /// If a newer plan names the same holder, or has missed its takeover, requests an epoch of that plan in addition to the
    /// renewals.
    fn refresh(&mut self, now: Instant, view: &View<'_>) {
        let repeated = self.repeated_takeover(view);
        let (Some(held_lease), None, Some(plan)) = (&mut self.held_lease, &self.request, view.valid_plan())
        else {
            return;
        };
        let Some(epoch) = repeated.or_else(|| next_epoch_of_first(plan, self.voter.floor())) else { return };
        let newer = epoch > held_lease.request.epoch && epoch.plan > held_lease.request.epoch.plan;
        let unused = self.voter.floor().is_none_or(|floor| epoch > floor);
        if newer && unused && plan.successor_of(epoch).is_some_and(|successor| successor.node == view.me) {
            held_lease.asked = held_lease.asked.max(epoch);
            self.request = Some(LeaseRequest::new(epoch, plan.lease(), now, false));
        }
    }

    /// Candidates may have burned the epoch that [`Lease::refresh`] requests. Their voters still renew the lease, so nothing else would
    /// end that request. It gets a whole lease first, so that one hostile voter cannot keep it from succeeding.
    fn outbid(&mut self, now: Instant, view: &View<'_>) {
        let (Some(held_lease), Some(request), Some(plan)) =
            (&mut self.held_lease, &mut self.request, view.valid_plan())
        else {
            return;
        };
        let heard = self.candidacy.heard();
        if heard <= request.epoch || now < request.begun.after(request.lease(view)) {
            return;
        }
        let Some(rank) = plan.rank_from(view.me, heard.rank.saturating_add(1)) else { return };
        held_lease.asked = held_lease.asked.max(plan.epoch(rank));
        *request = LeaseRequest::new(plan.epoch(rank), plan.lease(), now, false);
    }

    /// A plan that was proposed before a takeover may be committed after it. Then the new holder takes over again under
    /// that plan, with this epoch, so that the takeover can be recorded. So does a holder that has declined a move.
    fn repeated_takeover(&self, view: &View<'_>) -> Option<Epoch> {
        let (held_lease, plan) = (self.held_lease.as_ref()?, view.valid_plan()?);
        let held = held_lease.request.epoch;
        let is_missed = held.rank > 0 && (plan.origin()..plan.index).contains(&held.plan);
        let is_declined = held.plan < self.declined_order && plan.origin() == self.declined_order;
        // A restart can lose the reason. But the intended holder may have agreed by then, and would never ask for the lease itself.
        let is_begun = held.plan < plan.index && held_lease.asked.plan == plan.index;
        let epoch = plan.epoch(plan.rank_from(view.me, 0)?);
        let is_unused = self.voter.floor().is_none_or(|floor| epoch > floor);
        ((is_missed || is_declined || is_begun) && is_unused).then_some(epoch)
    }

    /// Extends the lease as far as the agreements allow.
    pub(super) fn extend(&mut self, now: Instant, view: &View<'_>, out: &mut Vec<Output>) {
        let Some(held_lease) = &mut self.held_lease else { return };
        held_lease.majority_until =
            held_lease.majority_until.max(held_lease.request.majority_until(self.rules, view));
        let Some(until) = held_lease.request.backed_until(self.rules, view) else { return };
        if let Some((due, _)) = held_lease.unanswered.take_if(|(_, asked)| *asked <= until) {
            self.delay = self.delay.max(now.since(due));
        }
        if until <= held_lease.until {
            return;
        }
        held_lease.until = until;
        let lease = held_lease.request.lease(view);
        held_lease.request.ask_at = held_lease.request.ask_at.max(until.before(lease).after(lease.part(3)));
        out.push(Output::Extend { epoch: held_lease.request.epoch, until });
    }

    /// Whether a newer plan replaces this node with `asker`.
    pub(crate) fn is_replaced_by(&self, view: &View<'_>, asker: NodeId, epoch: Epoch) -> bool {
        let (Some(held_lease), Some(plan)) = (&self.held_lease, view.valid_plan()) else { return false };
        let newer = plan.index > held_lease.request.epoch.plan && self.repeated_takeover(view).is_none();
        newer && plan.intended_holder_at(epoch) == Some(asker)
    }

    /// Closes the gate, burns the requested epochs, and broadcasts a release.
    pub(super) fn close_and_release(
        &mut self,
        now: Instant,
        view: &View<'_>,
        next: Option<NodeId>,
        out: &mut Vec<Output>,
    ) {
        let Some(held_lease) = self.held_lease.take() else { return };
        self.request = None;
        out.push(Output::Close { epoch: held_lease.request.epoch });
        self.voter.release(view.me, held_lease.asked);
        self.voter.retire_epoch(held_lease.asked);
        self.candidacy.released(view.me, next, now);
        self.remember(out);
        let message = Message::Release { epoch: held_lease.asked, next };
        let recipients = recipients(view, next);
        send_all(&recipients, message, out);
        let every = held_lease.request.lease(view).part(8);
        self.release_retry =
            Some(ReleaseRetry { at: now.after(every), every, left: RELEASE_REPEATS, recipients, message });
    }

    pub(super) fn repeat_release(&mut self, now: Instant, out: &mut Vec<Output>) {
        let Some(release_retry) = self.release_retry.as_mut().filter(|release_retry| release_retry.at <= now)
        else {
            return;
        };
        send_all(&release_retry.recipients, release_retry.message, out);
        release_retry.at = now.after(release_retry.every);
        release_retry.left = release_retry.left.saturating_sub(1);
        if release_retry.left == 0 {
            self.release_retry = None;
        }
    }
}

/// The lowest epoch of the plan's intended holder above `floor`. A holder without a vote is not bound to itself, so it may have
/// agreed to another node's epoch of this plan before it could use its own first one.
fn next_epoch_of_first(plan: &Plan, floor: Option<Epoch>) -> Option<Epoch> {
    let first_unused = match floor {
        Some(floor) if floor.plan == plan.index => floor.rank.checked_add(1)?,
        Some(_) | None => 0,
    };
    let rank = plan.rank_from(plan.successor(0)?.node, first_unused)?;
    Some(plan.epoch(rank))
}

/// The recipients of lease messages: the voters, the nodes in the plan, and `also`, except this node.
pub(super) fn recipients(view: &View<'_>, also: Option<NodeId>) -> BTreeSet<NodeId> {
    let planned =
        view.valid_plan().into_iter().flat_map(|plan| plan.seats.iter().map(|successor| successor.node));
    let mut nodes: BTreeSet<NodeId> = view.config.voters.iter().copied().chain(planned).chain(also).collect();
    nodes.remove(&view.me);
    nodes
}

pub(super) fn send_all(to: &BTreeSet<NodeId>, message: Message, out: &mut Vec<Output>) {
    out.extend(to.iter().map(|&to| Output::Send { to, message }));
}
