//! Prolongs a held lease once, so that the gate stays open while the holder's agent restarts (rule P15).
//!
//! **Invariant.** Only a [`Message::Prolonged`] counts for the longer lease, and only while the lease for which
//! it was requested is held. The third vote never counts.

use super::holding::{recipients, send_all};
use super::request::{LeaseRequest, Prolongation};
use super::span::prolonged_lease;
use super::{Lease, Message, Output, RequestId, Verdict, View};
use crate::id::NodeId;
use crate::time::Instant;
use alloc::vec::Vec;

impl Lease {
    /// Asks the voters for a longer lease, until a majority has agreed. Does nothing unless this node is the
    /// holder. A release ends that lease like any other.
    pub fn prolong(&mut self, now: Instant, view: &View<'_>, out: &mut Vec<Output>) {
        self.begin(now, view, out);
        if let Some(held_lease) = &mut self.held_lease {
            let LeaseRequest { epoch, planned, .. } = held_lease.request;
            let request = LeaseRequest::new(epoch, prolonged_lease(planned), now, false);
            held_lease.prolongation = Prolongation::Requested(request);
        }
        self.advance(now, view, out);
    }

    /// Whether [`Lease::prolong`] still waits for a majority.
    #[must_use]
    pub fn awaits_prolongation(&self) -> bool {
        self.held_lease.as_ref().is_some_and(|held| matches!(held.prolongation, Prolongation::Requested(_)))
    }

    /// Whether [`Lease::prolong`] has succeeded for the held lease.
    #[must_use]
    pub fn is_prolonged(&self) -> bool {
        self.held_lease.as_ref().is_some_and(|held| matches!(held.prolongation, Prolongation::Granted))
    }

    /// Sends the request, if it is due.
    pub(super) fn request_prolongation(&mut self, now: Instant, view: &View<'_>, out: &mut Vec<Output>) {
        let Some(held_lease) = &mut self.held_lease else { return };
        let Prolongation::Requested(request) = &mut held_lease.prolongation else { return };
        if now < request.ask_at {
            return;
        }
        (request.asked_at, request.ask_at) = (Some(now), now.after(held_lease.request.lease(view).part(8)));
        let (epoch, config_index, seq) = (request.epoch, view.config.index, now.as_ns());
        if view.votes() && self.voter.judge(now, view, view.me, epoch, config_index, None) == Verdict::Agreed
        {
            self.voter.prolong(now);
            self.remember(out);
            self.on_prolonged(view, view.me, RequestId { epoch, config_index, seq, length: None }, out);
        }
        send_all(&recipients(view, None), Message::Prolong { epoch, config_index, seq }, out);
    }

    /// Handles a peer's request. It can only renew a promise.
    pub(super) fn on_prolong(
        &mut self,
        now: Instant,
        view: &View<'_>,
        from: NodeId,
        ask: RequestId,
        out: &mut Vec<Output>,
    ) {
        if !self.voter.renews(now, view, from, ask.epoch)
            || self.verdict(now, view, from, ask, out) != Verdict::Agreed
        {
            return;
        }
        self.voter.prolong(now);
        self.remember(out);
        if view.votes() {
            let message =
                Message::Prolonged { epoch: ask.epoch, config_index: view.config.index, seq: ask.seq };
            out.push(Output::Send { to: from, message });
        }
    }

    /// Counts an agreement, and extends the lease once a majority has agreed.
    pub(super) fn on_prolonged(
        &mut self,
        view: &View<'_>,
        from: NodeId,
        answer: RequestId,
        out: &mut Vec<Output>,
    ) {
        let Some(held_lease) = &mut self.held_lease else { return };
        let Prolongation::Requested(request) = &mut held_lease.prolongation else { return };
        let sent = Instant::from_ns(answer.seq);
        if request.epoch != answer.epoch || sent < request.begun || request.asked_at < Some(sent) {
            return;
        }
        request.agreed(view.config, from, answer.config_index, sent, None);
        let until = request.majority_until(self.rules, view);
        if until == Instant::ZERO {
            return;
        }
        held_lease.prolongation = Prolongation::Granted;
        held_lease.majority_until = held_lease.majority_until.max(until);
        held_lease.until = held_lease.until.max(until);
        let extend = Output::Extend { epoch: held_lease.request.epoch, until: held_lease.until };
        // The next agent must know when the gate closes.
        self.remember(out);
        out.push(extend);
    }
}
