//! The lease of one endpoint: at most one node holds it at any instant, without an election and without a
//! disk. It is a diskless majority lease (PaxosLease; Gray & Cheriton, SOSP 1989, for the arithmetic).
//!
//! Each node has one [`Lease`] per endpoint, with two roles. As a *voter* it promises to agree to no other
//! node for a while. As a *holder* it serves until one lease after the latest send time for which it has the
//! agreement of a majority. An epoch is *burned* on a node that will never use it or agree to it again.
//!
//! A [`Lease`] does no I/O: it appends [`Output`]s, which the caller carries out **in order**. Call
//! [`Lease::tick`] at [`Lease::deadline`] and after every change of the [`View`].
//!
//! # Why there are never two holders
//!
//! Let A's gate be open at the true instant t under an epoch e. A majority Q of A's configuration agreed to
//! A.
//!
//! 1. **A promise outlasts the gate.** Each v in Q received the request after A sent it, and promised from
//!    receipt for `(L+s)(1+ρ)/(1−ρ)+guard` on its own clock. A's gate closes `L+s` after *sending*, on A's
//!    clock (`span.rs`). So at t every promise of Q is still valid, unless A released it. A closes its gate
//!    before it sends a release, and even before it records one, because its own vote may be part of Q.
//! 2. **A promise binds.** While it is valid, v agrees only to A. A restarted agent reads the promise back,
//!    because it was recorded before it was sent (P8). A reboot loses it, but v then stays silent for as long
//!    as any promise can last (P7).
//! 3. **A release is final.** The network may delay or duplicate a release. It ends only promises under
//!    epochs up to its own, and A never requests those again (P8), so it cannot end a promise for a later
//!    lease. After a reboot A may have forgotten what it released, so it burns every epoch of every plan that
//!    it can have known, that is, up to its last durable log index (P7).
//! 4. **Majorities overlap.** A second holder B at t needs a majority Q'. In the same or in adjacent
//!    configurations, Q and Q' share a voter, which contradicts 2. A and B cannot be further apart (P2). An
//!    agreement counts only if voter and holder have the same configuration, and c+2 is committed only after
//!    a majority M of c+1 applied c+1 longer ago than any lease lasts. M never votes under c again: the
//!    newest configuration seen is part of the record, and a voter that lost its record agrees to nothing
//!    until it has applied a plan above its durable log. M overlaps every majority of c, so all leases of c
//!    have expired.
//! 5. **Two-voter mode.** The chosen node's own agreement is enough. That node is part of every majority of
//!    two, so 2 still holds within that configuration and with adjacent ones of the same two voters, even
//!    while the other node serves. No configuration with a majority that excludes the chosen node is accepted
//!    until that node confirms that it left the mode (P1).
//! 6. **Address changes.** An endpoint can get a new address while its holder, unaware of that, serves at the
//!    old one. A plan ends when the address changes, so voters agree only for the endpoint's current address.
//!    A promise for the old address is not renewed, and until it expires no voter of Q agrees to any endpoint
//!    that now has that address ([`View::free_at`]).
//! 7. **Tiebreaker.** Of two voters, either may hold with its own agreement and the third vote. Its own
//!    agreement is part of every majority of two, so 2 holds against those. Only one node has the third vote
//!    ([`tiebreaker`]), and the voters change only after both have left this mode (P14).
//! 8. **Prolonged leases.** A lease lasts longer only if a majority has lengthened its promises by as much, so 1
//!    still holds. It never exceeds the longest lease of any site, for which 2 and 4 already allow (P15).
//! 9. **Changing lengths.** A request may name its own `L+s`, within the same bound. The voter promises for that length,
//!    never shortens a promise, and repeats the length in its answer. Each agreement counts for the length in it, so 1
//!    holds for every request by itself (P18).
//!
//! Epochs also rise from one holder to the next. In the same or in adjacent configurations, the shared voter
//! agreed to e before e', and it agrees only to rising epochs. Across more changes e may be unknown, but
//! the plan of e' is newer than the configuration in between, and the plan of e is older
//! ([`Config::admits`]). So **every configuration change must soon be followed by a new plan**, or no
//! takeover is possible after the next change. The third vote has no epochs: a lease that starts with it may
//! have a lower epoch than the previous lease.
//!
//! **Invariant.** Time is only an argument; an agreement is recorded before it is sent; `Close` comes before
//! `Release`; an expired or released epoch never opens again.
//!
//! Deliberately absent: which node should hold (the plan), which nodes to trust (the caller drops messages of
//! isolated nodes; promises to them expire normally and are never shortened), and the kernel gate.

mod candidacy;
mod claiming;
pub mod config;
mod holding;
mod message;
pub mod plan;
mod prolonging;
mod record;
mod request;
mod span;
#[cfg(test)]
mod tests;
pub mod tiebreaker;
mod voter;

pub use crate::rules::{Rule, Rules};
pub use message::{Message, Verdict};
pub use record::{Boot, BootId, Held, Promise, Record};
pub use span::{Length, OUTLIVED};

use crate::config::{Config, Confirmation};
use crate::id::NodeId;
use crate::plan::{Epoch, Plan};
use crate::time::{Instant, Span};
use alloc::vec::Vec;
use candidacy::Candidacy;
use core::net::IpAddr;
use holding::{HeldLease, ReleaseRetry};
use request::LeaseRequest;
use voter::Voter;

/// Whether this node should request the lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// Its own services are healthy.
    Ready,
    /// Its services are unhealthy: it asks two leases later, so that some node serves the 503 page.
    Reluctant,
    /// Drained, a witness, or itself unhealthy: it does not ask, but keeps a held lease until the caller
    /// releases it.
    Never,
}

/// The node state that a lease depends on, at the time of a call.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    pub me: NodeId,
    /// The last applied configuration.
    pub config: &'a Config,
    /// The last applied plan of the endpoint.
    pub plan: Option<&'a Plan>,
    pub readiness: Readiness,
    /// [`Config::pair_confirmed`] for `config`, by the reports that this node has.
    pub pair_confirmed: bool,
    /// Until when this node has the third vote, if it has it now.
    pub third_vote: Option<Instant>,
    /// When any message from another voter of `config` last arrived.
    pub heard: Instant,
    /// The endpoint's address in the last applied site. The plan is never older than the address.
    pub address: IpAddr,
    /// Until when this node's promises allow that address to be served as another endpoint.
    pub free_at: Instant,
    /// The length that this node asks for, in place of the plan's. Any value is safe, if it has the gate's slack.
    pub length: Option<Length>,
}

/// An action for the caller. Each must be complete before the next begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Output {
    /// Replace the record of this endpoint (tmpfs) before anything that follows, and before any report that
    /// is made from this lease.
    Remember(Record),
    /// Send a datagram.
    Send { to: NodeId, message: Message },
    /// Claim the endpoint: open the gate and announce the address.
    Open {
        /// The fencing token.
        epoch: Epoch,
        /// On this node's clock.
        until: Instant,
    },
    /// The gate stays open for longer. A higher epoch than the last one means that a newer plan confirmed this
    /// holder: nothing needs to be announced.
    Extend {
        /// The fencing token.
        epoch: Epoch,
        /// On this node's clock.
        until: Instant,
    },
    /// Close the gate now, before any further output.
    Close {
        /// The fencing token.
        epoch: Epoch,
    },
}

/// The voter and holder roles of one node for one endpoint.
#[derive(Clone, Debug)]
pub struct Lease {
    rules: Rules,
    voter: Voter,
    candidacy: Candidacy,
    held_lease: Option<HeldLease>,
    request: Option<LeaseRequest>,
    release_retry: Option<ReleaseRetry>,
    /// The highest epoch that this node asked for since its start.
    asked: Epoch,
    /// See [`Lease::stay`].
    declined_order: u64,
    /// See [`Lease::take_delay`].
    delay: Span,
    wake: Instant,
}

impl Lease {
    /// Starts from the previous agent's record. `durable_index` is the last log index in this node's store,
    /// applied or not; it must cover everything that the node ever applied. Without a record from this boot,
    /// the voter stays silent for [`OUTLIVED`], and the caller must close the gate first.
    #[must_use]
    pub fn start(boot_id: BootId, record: Option<&Record>, durable_index: u64, now: Instant) -> Self {
        Self::start_under(Rules::SOUND, boot_id, record, durable_index, now)
    }

    /// [`Lease::start`] under other rules, which only a test can make.
    #[must_use]
    pub fn start_under(
        rules: Rules,
        boot_id: BootId,
        record: Option<&Record>,
        durable_index: u64,
        now: Instant,
    ) -> Self {
        let record = record.filter(|record| record.boot_id == boot_id);
        // An expired lease is resumed too: the first call ends it, which ensures that the gate is closed.
        let held_lease = record.and_then(|record| record.held).map(|held| HeldLease::resume(&held, now));
        Self {
            rules,
            voter: Voter::start(rules, boot_id, record, durable_index, now),
            candidacy: Candidacy::start(now),
            asked: held_lease.as_ref().map_or(Epoch::default(), |held_lease| held_lease.asked),
            held_lease,
            request: None,
            release_retry: None,
            declined_order: 0,
            delay: Span::ZERO,
            wake: now,
        }
    }

    /// Handles timers. Call it at [`Lease::deadline`], and at once when the view changes.
    pub fn tick(&mut self, now: Instant, view: &View<'_>, out: &mut Vec<Output>) {
        self.begin(now, view, out);
        self.advance(now, view, out);
    }

    /// Handles a message. The transport has authenticated `from`, which must not be isolated.
    pub fn receive(
        &mut self,
        now: Instant,
        view: &View<'_>,
        from: NodeId,
        message: Message,
        out: &mut Vec<Output>,
    ) {
        self.begin(now, view, out);
        if from != view.me {
            match message {
                Message::Ask { epoch, config_index, seq, length } => {
                    self.on_ask(now, view, from, RequestId { epoch, config_index, seq, length }, out);
                }
                Message::Answer { epoch, config_index, seq, verdict: Verdict::Agreed, length } => {
                    self.on_agreed(now, view, from, RequestId { epoch, config_index, seq, length }, out);
                }
                Message::Answer {
                    epoch,
                    seq,
                    verdict: Verdict::Refused { highest, retry_after_ms, promised_to },
                    ..
                } => {
                    let refusal = Refused { epoch, seq, highest, retry_after_ms, promised_to };
                    self.on_refused(now, view, from, refusal, out);
                }
                Message::Release { epoch, next } => self.on_release(now, view, from, epoch, next, out),
                Message::Prolong { epoch, config_index, seq } => {
                    self.on_prolong(
                        now,
                        view,
                        from,
                        RequestId { epoch, config_index, seq, length: None },
                        out,
                    );
                }
                Message::Prolonged { epoch, config_index, seq } => {
                    self.on_prolonged(view, from, RequestId { epoch, config_index, seq, length: None }, out);
                }
            }
        }
        self.advance(now, view, out);
    }

    /// Hands the endpoint to `to` at once, because the local application failed. Does nothing unless this
    /// node is the holder and `to` is in the plan.
    pub fn hand_over(&mut self, now: Instant, view: &View<'_>, to: NodeId, out: &mut Vec<Output>) {
        self.begin(now, view, out);
        let planned = view.valid_plan().is_some_and(|plan| plan.rank_from(to, 0).is_some());
        if self.held_lease.is_some() && to != view.me && planned {
            self.close_and_release(now, view, Some(to), out);
        }
        self.advance(now, view, out);
    }

    /// Declines the move with this log index. The holder takes over again under that plan, so that the log names it again.
    pub fn stay(&mut self, now: Instant, view: &View<'_>, order: u64, out: &mut Vec<Output>) {
        self.declined_order = order;
        self.tick(now, view, out);
    }

    /// Releases the lease, if held, because the agent stops or the endpoint was removed.
    pub fn release(&mut self, now: Instant, view: &View<'_>, out: &mut Vec<Output>) {
        self.begin(now, view, out);
        if self.held_lease.is_some() {
            self.close_and_release(now, view, None, out);
        }
        self.wake = self.next_wake(now, view);
    }

    /// When [`Lease::tick`] is due.
    #[must_use]
    pub const fn deadline(&self) -> Instant {
        self.wake
    }

    /// From when on this node needs the third vote to serve, if nothing changes.
    #[must_use]
    pub fn needs_third_vote_at(&self, view: &View<'_>) -> Instant {
        match &self.held_lease {
            _ if view.config.tiebreaker.is_none() || !view.votes() => Instant::NEVER,
            // If the DNS service answers within this time, the lease continues without a gap.
            Some(held_lease) => held_lease.majority_until.before(held_lease.request.lease(view).part(4)),
            None => self.candidacy.needs_third_vote_at(self.rules, view, &self.voter),
        }
    }

    /// The longest time from when a renewal was due until a majority had agreed or the lease had expired, since the last call.
    pub fn take_delay(&mut self) -> Span {
        core::mem::take(&mut self.delay)
    }

    /// Whether the last request got no answer. Then [`Lease::tick`] is due as soon as any voter is heard.
    #[must_use]
    pub const fn awaits_contact(&self) -> bool {
        self.candidacy.awaits_contact()
    }

    /// The epoch and the end of the held lease, on this node's clock. It may have expired since the last
    /// call.
    #[must_use]
    pub fn holding(&self) -> Option<(Epoch, Instant)> {
        self.held_lease.as_ref().map(|held_lease| (held_lease.request.epoch, held_lease.until))
    }

    /// The address of the held lease. After a restart it may differ from the address in the site.
    #[must_use]
    pub fn held_at(&self) -> Option<IpAddr> {
        self.held_lease.as_ref().map(|held_lease| held_lease.address)
    }

    /// The last promise, even if it has expired.
    #[must_use]
    pub const fn promise(&self) -> Option<&Promise> {
        self.voter.promise()
    }

    /// The highest epoch that this node has agreed to or burned. A rank of `u32::MAX` means that the node
    /// agrees only to plans above [`Epoch::plan`]; a new plan must satisfy a majority in this.
    #[must_use]
    pub const fn highest(&self) -> Epoch {
        self.voter.highest()
    }

    /// The confirmation for this node's report; with several endpoints, report the weakest. Valid only after
    /// all earlier outputs were carried out.
    #[must_use]
    pub fn confirmation(&self, now: Instant, view: &View<'_>) -> Confirmation {
        let (config_index, since) = self.voter.config();
        let age = now.since(since);
        let pair_left =
            view.config.index == config_index && view.config.pair != Some(view.me) && age > OUTLIVED;
        Confirmation { node: view.me, config_index, age_ms: age.as_ms(), pair_left }
    }

    fn begin(&mut self, now: Instant, view: &View<'_>, out: &mut Vec<Output>) {
        if let Some(plan) = view.plan {
            self.candidacy.observe(plan.index, now);
        }
        if self.voter.observe(view.config.index, now) {
            if let Some(held_lease) = &mut self.held_lease {
                held_lease.request.ask_at = now;
            }
            self.remember(out);
        }
        self.lapse(now, view, out);
        self.candidacy.listen(self.rules, view);
        self.drop_outdated_request(view, out);
    }

    fn advance(&mut self, now: Instant, view: &View<'_>, out: &mut Vec<Output>) {
        self.repeat_release(now, out);
        self.hold(now, view, out);
        self.request_prolongation(now, view, out);
        self.claim(now, view);
        self.send_request(now, view, out);
        self.wake = self.next_wake(now, view);
    }

    fn next_wake(&self, now: Instant, view: &View<'_>) -> Instant {
        let mut wake = Instant::NEVER;
        if let Some(held_lease) = &self.held_lease {
            wake = wake
                .min(held_lease.until)
                .min(held_lease.request.ask_at)
                .min(held_lease.prolongation.deadline());
        }
        if let Some(release_retry) = &self.release_retry {
            wake = wake.min(release_retry.at);
        }
        match &self.request {
            Some(request) => wake.min(request.ask_at),
            None if self.held_lease.is_some() => wake,
            None => {
                let claim = self.candidacy.claim(self.rules, view, &self.voter, now);
                claim.map_or(wake, |claim| wake.min(claim.at))
            }
        }
    }

    fn remember(&self, out: &mut Vec<Output>) {
        if self.rules.has(Rule::P8Record) {
            let held = self.held_lease.as_ref().map(HeldLease::to_held);
            out.push(Output::Remember(Record { held, ..self.voter.record() }));
        }
    }
}

impl<'a> View<'a> {
    /// The plan, if it is valid.
    fn valid_plan(&self) -> Option<&'a Plan> {
        self.plan.filter(|plan| plan.check().is_ok())
    }

    /// The length of this node's next request, where the plan has `planned`.
    fn lease(&self, planned: Span) -> Span {
        self.length.map_or(planned, Length::lease)
    }

    fn votes(&self) -> bool {
        self.config.voters.contains(&self.me)
    }

    /// Until when this node may hold without the other voter (P1, P14).
    fn alone_until(&self, rules: Rules) -> Option<Instant> {
        if self.config.pair == Some(self.me) && (self.pair_confirmed || !rules.has(Rule::P1)) {
            return Some(Instant::NEVER);
        }
        self.config.tiebreaker.and(self.third_vote)
    }

    /// Whether this node's own vote is enough for a lease.
    fn is_enough(&self, rules: Rules) -> bool {
        self.votes() && (self.config.majority() == 1 || self.alone_until(rules).is_some())
    }
}

/// The fields that a request and its answer share.
#[derive(Clone, Copy, Debug)]
struct RequestId {
    epoch: Epoch,
    config_index: u64,
    seq: u64,
    length: Option<Length>,
}

/// The fields of a refusal.
#[derive(Clone, Copy, Debug)]
struct Refused {
    epoch: Epoch,
    seq: u64,
    highest: Epoch,
    retry_after_ms: u32,
    promised_to: Option<NodeId>,
}
