//! Acquiring the lease: answering the requests of peers, sending this node's own, and giving up in time.
//!
//! **Invariant.** A candidate casts its own vote last, when it opens the gate, so it can vote for others
//! until it has won.

use super::candidacy::StepDownTarget;
use super::holding::{HeldLease, recipients, send_all};
use super::request::{LeaseRequest, Prolongation, Prospect, Refusal};
use super::{Lease, Message, Output, Refused, RequestId, Verdict, View};
use crate::id::NodeId;
use crate::marks::Mark;
use crate::plan::Epoch;
use crate::rules::Rule;
use crate::time::{Instant, Span};
use alloc::vec::Vec;

/// The shortest time between two rounds of requests.
const ASK_AGAIN_MIN: Span = Span::from_ms(4);

impl Lease {
    /// Handles a peer's lease request.
    pub(super) fn on_ask(
        &mut self,
        now: Instant,
        view: &View<'_>,
        from: NodeId,
        ask: RequestId,
        out: &mut Vec<Output>,
    ) {
        if self.is_replaced_by(view, from, ask.epoch) {
            Mark::SteppedAside.hit();
            self.close_and_release(now, view, Some(from), out);
        }
        let planned = view.valid_plan().and_then(|plan| plan.successor_of(ask.epoch));
        if planned.is_some_and(|successor| successor.node == from) {
            self.candidacy.hear(view, &self.voter, ask.epoch);
            self.candidacy.hold_back(view, from, now);
        }
        let verdict = self.verdict(now, view, from, ask, out);
        if verdict == Verdict::Agreed {
            self.candidacy.settle();
            self.candidacy.hear_renewal(view, &self.voter, ask.epoch, now);
            self.remember(out);
        }
        if view.votes() {
            let RequestId { epoch, seq, length, .. } = ask;
            let message = Message::Answer { epoch, config_index: view.config.index, seq, verdict, length };
            out.push(Output::Send { to: from, message });
        }
    }

    /// The voter's answer, after this node has either withdrawn or kept its own request.
    pub(super) fn verdict(
        &mut self,
        now: Instant,
        view: &View<'_>,
        from: NodeId,
        ask: RequestId,
        out: &mut Vec<Output>,
    ) -> Verdict {
        let RequestId { epoch, config_index, length, .. } = ask;
        let competing =
            self.request.as_ref().filter(|request| self.held_lease.is_none() && !request.step_down);
        if let Some(request) = competing {
            // Yield to a holder that is still alive, or to a higher epoch, to avoid a split vote.
            let yields = if self.voter.renews(now, view, from, epoch) {
                !request.has_supporters(view.me)
            } else {
                epoch > request.epoch
            };
            if !yields {
                return refuse_above(self.voter.refusal(now, request.period(view)), request.epoch);
            }
            if self.voter.would_agree(now, view, from, epoch) {
                self.withdraw(view, out);
            }
        }
        self.voter.judge(now, view, from, epoch, config_index, length)
    }

    pub(super) fn on_agreed(
        &mut self,
        now: Instant,
        view: &View<'_>,
        from: NodeId,
        answer: RequestId,
        out: &mut Vec<Output>,
    ) {
        let RequestId { epoch, config_index, seq, length } = answer;
        let length = if self.rules.has(Rule::P18Echo) { length } else { view.length };
        let sent = Instant::from_ns(seq);
        let asked = |request: &&mut LeaseRequest| {
            request.epoch == epoch && request.asked_at.is_some_and(|asked| sent <= asked)
        };
        if let Some(request) =
            self.held_lease.as_mut().map(|held_lease| &mut held_lease.request).filter(asked)
        {
            request.agreed(view.config, from, config_index, sent, length);
            self.extend(now, view, out);
        } else if let Some(request) = self.request.as_mut().filter(asked) {
            request.agreed(view.config, from, config_index, sent, length);
            if request.step_down {
                // The supposed holder agreed, so it does not hold the lease.
                request.retry_now(now);
            }
            self.open(now, view, out);
        } else if self.held_lease.is_none()
            && self.request.is_none()
            && epoch <= self.asked.max(self.voter.highest())
        {
            // This promise is no longer needed: burn the epoch, then release it.
            self.voter.retire_epoch(epoch);
            self.remember(out);
            out.push(Output::Send { to: from, message: Message::Release { epoch, next: None } });
        }
    }

    /// Records a refusal, and gives up if no majority can agree soon.
    pub(super) fn on_refused(
        &mut self,
        now: Instant,
        view: &View<'_>,
        from: NodeId,
        refused: Refused,
        out: &mut Vec<Output>,
    ) {
        let Refused { epoch, seq, highest, retry_after_ms, promised_to } = refused;
        self.candidacy.hear(view, &self.voter, highest);
        let own_ready_at = self.own_ready_at(view, now);
        let candidate = self.held_lease.is_none();
        let asked = |request: &&mut LeaseRequest| {
            candidate && request.epoch == epoch && request.is_refusal_current(Instant::from_ns(seq))
        };
        let Some(request) = self.request.as_mut().filter(asked) else { return };
        let ready_at = now.after(Span::from_ms(retry_after_ms.into()));
        request.refused(view.config, from, Refusal { highest, ready_at, promised_to });
        if request.step_down {
            return;
        }
        match request.prospect(view, own_ready_at, now, now.after(request.lease(view).part(2))) {
            Prospect::Open => {
                let soonest = request.asked_at.map_or(now, |asked| asked.after(ASK_AGAIN_MIN));
                request.ask_at = request.ask_at.min(ready_at.max(soonest));
            }
            Prospect::UsedUp => self.give_up(view, now, out),
            Prospect::Bound(at) => {
                if let Some(holder) = request.named_holder(view.me) {
                    self.candidacy.hear_holder(holder, at);
                }
                self.give_up(view, at, out);
            }
        }
    }

    /// A peer released its lease or withdrew its request.
    pub(super) fn on_release(
        &mut self,
        now: Instant,
        view: &View<'_>,
        from: NodeId,
        epoch: Epoch,
        next: Option<NodeId>,
        out: &mut Vec<Output>,
    ) {
        let freed = self.voter.release(from, epoch);
        if freed {
            self.remember(out);
        }
        let called = next == Some(view.me);
        if freed || called || self.candidacy.believes_holder(from) {
            self.candidacy.released(from, next, now);
        }
        if let Some(request) = self.request.as_mut().filter(|_| freed || called) {
            request.retry_now(now);
        }
    }

    /// Starts a request, if it is this node's turn.
    pub(super) fn claim(&mut self, now: Instant, view: &View<'_>) {
        if self.held_lease.is_some() || self.request.is_some() {
            return;
        }
        let Some(plan) = view.valid_plan() else { return };
        let claim = self.candidacy.claim(self.rules, view, &self.voter, now);
        if let Some(claim) = claim.filter(|claim| claim.at <= now) {
            self.request = Some(LeaseRequest::new(claim.epoch, plan.lease(), now, claim.step_down));
        }
    }

    /// Sends the current request, if it is due.
    pub(super) fn send_request(&mut self, now: Instant, view: &View<'_>, out: &mut Vec<Output>) {
        let Some(request) = self.request.as_mut().filter(|request| request.ask_at <= now) else { return };
        let step_down_target = if request.step_down {
            self.candidacy.step_down_target(view, &self.voter, request.epoch, now)
        } else {
            None
        };
        if request.step_down && step_down_target.is_none() {
            request.retry_now(now);
        }
        if self.held_lease.is_none() && !request.step_down && now >= request.begun.after(request.lease(view))
        {
            let later = now.after(request.period(view));
            return self.give_up(view, later, out);
        }
        if self.held_lease.is_none()
            && now >= request.begun.after(request.period(view))
            && request.is_superseded(view.me)
        {
            return self.give_up(view, now, out);
        }
        request.asked_at = Some(now);
        request.ask_at = now.after(request.period(view));
        let epoch = request.epoch;
        self.asked = self.asked.max(epoch);
        let message =
            Message::Ask { epoch, config_index: view.config.index, seq: now.as_ns(), length: view.length };
        match step_down_target {
            Some(StepDownTarget::Holder(to)) => out.push(Output::Send { to, message }),
            Some(StepDownTarget::Everybody) | None => send_all(&recipients(view, None), message, out),
        }
        self.open(now, view, out);
    }

    /// Opens the gate, or continues under a newer epoch, once the request has a majority including this
    /// node's vote.
    fn open(&mut self, now: Instant, view: &View<'_>, out: &mut Vec<Output>) {
        let Some(request) = self.request.as_ref().filter(|request| !request.step_down) else { return };
        let epoch = request.epoch;
        let own = (view.votes() && self.voter.would_agree(now, view, view.me, epoch)).then_some(now);
        let Some(until) = request.backed_with(self.rules, view, own).filter(|&until| until > now) else {
            return;
        };
        let Some(mut request) = self.request.take() else { return };
        if own.is_some() {
            self.voter.judge(now, view, view.me, epoch, view.config.index, view.length);
            request.agreed(view.config, view.me, view.config.index, now, view.length);
        }
        self.voter.use_up(epoch);
        self.candidacy.settle();
        let earlier = self.held_lease.take();
        let until = earlier.as_ref().map_or(until, |held_lease| held_lease.until.max(until));
        let asked = earlier.as_ref().map_or(epoch, |held_lease| held_lease.asked.max(epoch));
        let (output, prolongation) = match earlier {
            Some(earlier) => (Output::Extend { epoch, until }, earlier.prolongation),
            None => (Output::Open { epoch, until }, Prolongation::Unwanted),
        };
        let (majority_until, address) = (request.majority_until(self.rules, view), view.address);
        self.held_lease = Some(HeldLease {
            request,
            until,
            majority_until,
            asked,
            address,
            prolongation,
            unanswered: None,
        });
        self.release_retry = None;
        self.remember(out);
        out.push(output);
    }

    /// Drops the request if its plan was replaced or this node may no longer hold the lease.
    pub(super) fn drop_outdated_request(&mut self, view: &View<'_>, out: &mut Vec<Output>) {
        let Some(request) = &self.request else { return };
        let current = view.valid_plan().is_some_and(|plan| plan.index == request.epoch.plan);
        let wanted = view.readiness != super::Readiness::Never;
        if self.held_lease.is_some() && !current {
            self.request = None;
        } else if self.held_lease.is_none() && !(current && wanted) {
            self.withdraw(view, out);
        }
    }

    fn give_up(&mut self, view: &View<'_>, again_at: Instant, out: &mut Vec<Output>) {
        if let Some(request) = self.request.as_ref().filter(|request| !request.was_answered(view.me)) {
            self.candidacy.mark_unanswered(request.begun);
        }
        self.withdraw(view, out);
        self.candidacy.failed(view, again_at);
    }

    /// Releases the promises that the request got. An epoch without any agreement stays usable.
    fn withdraw(&mut self, view: &View<'_>, out: &mut Vec<Output>) {
        let Some(request) = self.request.take() else { return };
        if !request.has_supporters(view.me) {
            return;
        }
        self.voter.retire_epoch(request.epoch);
        self.remember(out);
        send_all(&recipients(view, None), Message::Release { epoch: request.epoch, next: None }, out);
    }

    /// When this node can vote for itself.
    fn own_ready_at(&self, view: &View<'_>, now: Instant) -> Instant {
        let bound = self.voter.bound(view.me, now).map_or(now, |promise| promise.end());
        bound.max(self.voter.silent_until(view))
    }
}

/// A refusal that makes the requester go above the epoch of this node's own request.
fn refuse_above(refusal: Verdict, request: Epoch) -> Verdict {
    match refusal {
        Verdict::Agreed => Verdict::Agreed,
        Verdict::Refused { highest, retry_after_ms, promised_to } => {
            Verdict::Refused { highest: highest.max(request), retry_after_ms, promised_to }
        }
    }
}
