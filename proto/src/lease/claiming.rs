//! Acquiring the lease: answering the requests of peers, sending this node's own, and giving up in time.
//!
//! **Invariant.** A candidate casts its own vote last, when it opens the gate, so it can vote for others
//! until it has won.

use super::bid::{Bid, Outlook, Refusal};
use super::holding::{Tenure, audience, send_all};
use super::{Lease, Message, Output, Question, Refused, Verdict, View};
use crate::id::NodeId;
use crate::marks::Mark;
use crate::plan::Epoch;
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
        ask: Question,
        out: &mut Vec<Output>,
    ) {
        if self.is_wanted(view, from, ask.epoch) {
            Mark::SteppedAside.hit();
            self.let_go(now, view, Some(from), out);
        }
        let seated = view.sound_plan().and_then(|plan| plan.seat_of(ask.epoch));
        if seated.is_some_and(|seat| seat.node == from) {
            self.candidacy.hear(view, &self.voter, ask.epoch);
            self.candidacy.hold_back(view, now);
        }
        let verdict = self.verdict(now, view, from, ask, out);
        if verdict == Verdict::Agreed {
            self.candidacy.settle();
            self.remember(out);
        }
        if view.votes() {
            let Question { epoch, seq, .. } = ask;
            let message = Message::Answer { epoch, config_index: view.config.index, seq, verdict };
            out.push(Output::Send { to: from, message });
        }
    }

    /// The voter's answer, after this node has either withdrawn or kept its own request.
    fn verdict(
        &mut self,
        now: Instant,
        view: &View<'_>,
        from: NodeId,
        ask: Question,
        out: &mut Vec<Output>,
    ) -> Verdict {
        let Question { epoch, config_index, .. } = ask;
        let bids = self.bid.as_ref().filter(|bid| self.tenure.is_none() && !bid.knocks);
        if let Some(bid) = bids {
            // Yield to a holder that is still alive, or to a higher epoch, to avoid a split vote.
            let gives_way = if self.voter.renews(now, view, from, epoch) {
                !bid.has_supporters(view.me)
            } else {
                epoch > bid.epoch
            };
            if !gives_way {
                return insist(self.voter.refusal(now, bid.period()), bid.epoch);
            }
            if self.voter.would_agree(now, view, from, epoch) {
                self.withdraw(view, out);
            }
        }
        self.voter.judge(now, view, from, epoch, config_index)
    }

    pub(super) fn on_agreed(
        &mut self,
        now: Instant,
        view: &View<'_>,
        from: NodeId,
        answer: Question,
        out: &mut Vec<Output>,
    ) {
        let Question { epoch, config_index, seq } = answer;
        let sent = Instant::from_ns(seq);
        let asked = |bid: &&mut Bid| bid.epoch == epoch && bid.asked_at.is_some_and(|asked| sent <= asked);
        if let Some(bid) = self.tenure.as_mut().map(|tenure| &mut tenure.bid).filter(asked) {
            bid.agreed(view.config, from, config_index, sent);
            self.extend(view, out);
        } else if let Some(bid) = self.bid.as_mut().filter(asked) {
            bid.agreed(view.config, from, config_index, sent);
            if bid.knocks {
                // The supposed holder agreed, so it does not hold the lease.
                bid.press_on(now);
            }
            self.open(now, view, out);
        } else if self.tenure.is_none() && self.bid.is_none() && epoch <= self.asked.max(self.voter.highest())
        {
            // This promise is no longer needed: burn the epoch, then release it.
            self.voter.burn(epoch);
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
        let candidate = self.tenure.is_none();
        let asked = |bid: &&mut Bid| candidate && bid.epoch == epoch && bid.heeds(Instant::from_ns(seq));
        let Some(bid) = self.bid.as_mut().filter(asked) else { return };
        let ready_at = now.after(Span::from_ms(retry_after_ms.into()));
        bid.refused(view.config, from, Refusal { highest, ready_at, promised_to });
        if bid.knocks {
            return;
        }
        match bid.outlook(view, own_ready_at, now, now.after(bid.lease.part(2))) {
            Outlook::Open => {
                let soonest = bid.asked_at.map_or(now, |asked| asked.after(ASK_AGAIN_MIN));
                bid.ask_at = bid.ask_at.min(ready_at.max(soonest));
            }
            Outlook::UsedUp => self.give_up(view, now, out),
            Outlook::Bound(at) => {
                if let Some(holder) = bid.named_holder(view.me) {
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
        if let Some(bid) = self.bid.as_mut().filter(|_| freed || called) {
            bid.press_on(now);
        }
    }

    /// Starts a request, if it is this node's turn.
    pub(super) fn claim(&mut self, now: Instant, view: &View<'_>) {
        if self.tenure.is_some() || self.bid.is_some() {
            return;
        }
        let Some(plan) = view.sound_plan() else { return };
        let claim = self.candidacy.claim(self.rules, view, &self.voter, now);
        if let Some(claim) = claim.filter(|claim| claim.at <= now) {
            self.bid = Some(Bid::new(claim.epoch, plan.lease(), now, claim.knocks));
        }
    }

    /// Sends the current request, if it is due.
    pub(super) fn press(&mut self, now: Instant, view: &View<'_>, out: &mut Vec<Output>) {
        let Some(bid) = self.bid.as_mut().filter(|bid| bid.ask_at <= now) else { return };
        let knock = if bid.knocks { self.candidacy.knock(view, &self.voter, bid.epoch, now) } else { None };
        if bid.knocks && knock.is_none() {
            bid.press_on(now);
        }
        if self.tenure.is_none() && !bid.knocks && now >= bid.begun.after(bid.lease) {
            let later = now.after(bid.period());
            return self.give_up(view, later, out);
        }
        if self.tenure.is_none() && now >= bid.begun.after(bid.period()) && bid.is_outbid(view.me) {
            return self.give_up(view, now, out);
        }
        bid.asked_at = Some(now);
        bid.ask_at = now.after(bid.period());
        let epoch = bid.epoch;
        self.asked = self.asked.max(epoch);
        let message = Message::Ask { epoch, config_index: view.config.index, seq: now.as_ns() };
        match knock {
            Some(to) => out.push(Output::Send { to, message }),
            None => send_all(&audience(view, None), message, out),
        }
        self.open(now, view, out);
    }

    /// Opens the gate, or continues under a newer epoch, once the request has a majority including this
    /// node's vote.
    fn open(&mut self, now: Instant, view: &View<'_>, out: &mut Vec<Output>) {
        let Some(bid) = self.bid.as_ref().filter(|bid| !bid.knocks) else { return };
        let epoch = bid.epoch;
        let own = (view.votes() && self.voter.would_agree(now, view, view.me, epoch)).then_some(now);
        let Some(until) = bid.backed_with(self.rules, view, own).filter(|&until| until > now) else { return };
        let Some(mut bid) = self.bid.take() else { return };
        if own.is_some() {
            self.voter.judge(now, view, view.me, epoch, view.config.index);
            bid.agreed(view.config, view.me, view.config.index, now);
        }
        self.voter.use_up(epoch);
        self.candidacy.settle();
        let earlier = self.tenure.take();
        let until = earlier.as_ref().map_or(until, |tenure| tenure.until.max(until));
        let majority_until = bid.majority_until(self.rules, view);
        self.tenure = Some(Tenure { bid, until, majority_until, asked: epoch, address: view.address });
        self.release_retry = None;
        self.remember(out);
        out.push(match earlier {
            Some(_) => Output::Extend { epoch, until },
            None => Output::Open { epoch, until },
        });
    }

    /// Drops the request if its plan was replaced or this node may no longer hold the lease.
    pub(super) fn drop_outdated_bid(&mut self, view: &View<'_>, out: &mut Vec<Output>) {
        let Some(bid) = &self.bid else { return };
        let current = view.sound_plan().is_some_and(|plan| plan.index == bid.epoch.plan);
        let wanted = view.readiness != super::Readiness::Never;
        if self.tenure.is_some() && !current {
            self.bid = None;
        } else if self.tenure.is_none() && !(current && wanted) {
            self.withdraw(view, out);
        }
    }

    fn give_up(&mut self, view: &View<'_>, again_at: Instant, out: &mut Vec<Output>) {
        if let Some(bid) = self.bid.as_ref().filter(|bid| !bid.was_answered(view.me)) {
            self.candidacy.met_with_silence(bid.begun);
        }
        self.withdraw(view, out);
        self.candidacy.failed(view, again_at);
    }

    /// Releases the promises that the request got. An epoch without any agreement stays usable.
    fn withdraw(&mut self, view: &View<'_>, out: &mut Vec<Output>) {
        let Some(bid) = self.bid.take() else { return };
        if !bid.has_supporters(view.me) {
            return;
        }
        self.voter.burn(bid.epoch);
        self.remember(out);
        send_all(&audience(view, None), Message::Release { epoch: bid.epoch, next: None }, out);
    }

    /// When this node can vote for itself.
    fn own_ready_at(&self, view: &View<'_>, now: Instant) -> Instant {
        let bound = self.voter.bound(view.me, now).map_or(now, |promise| promise.end());
        bound.max(self.voter.silent_until(view))
    }
}

/// A refusal that makes the requester go above the epoch of this node's own request.
fn insist(refusal: Verdict, bid: Epoch) -> Verdict {
    match refusal {
        Verdict::Agreed => Verdict::Agreed,
        Verdict::Refused { highest, retry_after_ms, promised_to } => {
            Verdict::Refused { highest: highest.max(bid), retry_after_ms, promised_to }
        }
    }
}
