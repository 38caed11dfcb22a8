//! The third vote of a mesh with two voters (P14): one record outside the mesh that changes only by compare-and-swap.
//!
//! The record is empty while both voters agree. A voter that needs the vote writes a ballot into it, and renews the vote by replacing
//! its ballot with a new one. No ballot is written twice.
//!
//! # Why two voters never have the vote at once
//!
//! 1. A vote ends [`VOTE_LASTS`] after its ballot was *sent*, and no lease that depends on it lasts longer.
//! 2. The ballot of another agent is replaced only after it was seen unchanged for `STALE_AFTER`. That covers the vote and the
//!    slowest gate on the worst pair of clocks. A renewal in between makes the swap fail.
//! 3. A voter empties the record only when every lease that depended on its vote has ended.
//!
//! Only a confirmed swap gives the vote. A stale or forged read can delay it, and no more.
//!
//! Deliberately absent: anything that survives a restart. A restarted agent treats its former ballot as that of another agent.

use super::Rules;
use super::span::{OUTLIVED, promise_span};
use crate::id::NodeId;
use crate::limits::GATE_SLACK_MAX;
use crate::rules::Rule;
use crate::time::{Instant, Span};
use alloc::{format, string::String};

/// How long one swap gives the vote: several renewals may fail.
pub const VOTE_LASTS: Span = Span::from_ms(30_000);
/// How long a successor waits before it asks for the vote. After a partition the holder then has it, and visitors stay where they are.
pub const HEAD_START: Span = Span::from_ms(5_000);
/// Every ballot begins with this.
pub const BALLOT_PREFIX: &str = "stead vote ";

const STALE_AFTER: Span = promise_span(VOTE_LASTS, GATE_SLACK_MAX);
/// Both voters together stay below half of Cloudflare's limit of 1,200 requests in five minutes.
const RENEW_EVERY: Span = Span::from_ms(5_000);
const RETRY_AFTER: Span = Span::from_ms(2_000);
/// How often an idle voter looks for a ballot that a crashed agent left behind.
const CHECK_EVERY: Span = Span::from_ms(60_000);
/// A request without an answer is given up after this long.
const ANSWER_WITHIN: Span = Span::from_ms(10_000);

/// A compare-and-swap on the record. `None` is the empty record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Swap {
    /// When it was requested. Also identifies the request.
    pub sent: Instant,
    /// The ballot that the record must contain.
    pub expected: Option<String>,
    /// The new content. If it equals `expected`, the record is only read.
    pub next: Option<String>,
}

/// The result of a [`Swap`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Swapped {
    /// The service confirmed it.
    Done,
    /// Nothing changed, because the record holds this instead.
    Found(Option<String>),
    /// The service failed. The swap may have happened, or may happen later.
    Unknown,
}

/// One voter's side of the record.
#[derive(Clone, Debug)]
pub struct Tiebreaker {
    rules: Rules,
    /// The prefix of this agent's ballots.
    own: String,
    /// The last known ballot in the record, and the earliest time to replace it.
    seen: Option<(String, Instant)>,
    vote_until: Instant,
    /// Until when a lease may depend on a vote that was given up.
    used_until: Instant,
    pending: Option<Swap>,
    /// Whether the last request asked for the vote.
    asking: bool,
    due: Instant,
}

impl Tiebreaker {
    /// `nonce` is random for each start of an agent, so that a cloned server has ballots of its own.
    #[must_use]
    pub fn new(rules: Rules, me: NodeId, nonce: u64) -> Self {
        Self {
            rules,
            own: format!("{BALLOT_PREFIX}node={} agent={nonce:016x} ", me.0),
            seen: None,
            vote_until: Instant::ZERO,
            used_until: Instant::ZERO,
            pending: None,
            asking: false,
            due: Instant::ZERO,
        }
    }

    /// Until when this node has the vote, if it has it now.
    #[must_use]
    pub fn vote(&self, now: Instant) -> Option<Instant> {
        (now < self.vote_until).then_some(self.vote_until)
    }

    /// When [`Tiebreaker::tick`] is due, if the vote is needed from `needed_at` on.
    #[must_use]
    pub fn deadline(&self, needed_at: Instant) -> Instant {
        if self.asking { self.due } else { self.due.min(needed_at) }
    }

    /// The request that is due. Safety does not depend on `needed_at`.
    pub fn tick(&mut self, now: Instant, needed_at: Instant) -> Option<Swap> {
        if now < self.deadline(needed_at) {
            return None;
        }
        (self.asking, self.pending) = (now >= needed_at, None);
        if !self.asking && self.vote_until != Instant::ZERO {
            (self.vote_until, self.used_until) = (Instant::ZERO, now.after(OUTLIVED));
        }
        if !self.asking && now < self.used_until && self.rules.has(Rule::P14Release) {
            self.due = self.used_until;
            return None;
        }
        let expected = self.seen.clone().filter(|(_, from)| now >= *from).map(|(ballot, _)| ballot);
        let next = self.asking.then(|| format!("{}at={}", self.own, now.as_ns()));
        self.due = now.after(ANSWER_WITHIN);
        self.pending = Some(Swap { sent: now, expected, next });
        self.pending.clone()
    }

    /// Handles the result of a request. Results of earlier requests are ignored.
    pub fn answer(&mut self, now: Instant, swap: &Swap, result: Swapped) {
        if self.pending.take_if(|pending| pending == swap).is_none() {
            return;
        }
        match result {
            Swapped::Done if self.asking => {
                let from = if self.rules.has(Rule::P14Expiry) { swap.sent } else { now };
                self.vote_until = from.after(VOTE_LASTS);
                self.seen = swap.next.clone().map(|ballot| (ballot, now));
                self.due = swap.sent.after(RENEW_EVERY);
            }
            Swapped::Done => (self.seen, self.due) = (None, now.after(CHECK_EVERY)),
            Swapped::Found(Some(ballot)) if !ballot.starts_with(&self.own) => {
                let wait = if self.rules.has(Rule::P14Wait) { STALE_AFTER } else { Span::ZERO };
                let known = self.seen.take().filter(|(known, _)| *known == ballot);
                self.seen = known.or(Some((ballot, now.after(wait))));
                self.due = now.after(RENEW_EVERY);
            }
            // An earlier request of this agent took effect, or the other one has emptied the record.
            Swapped::Found(ballot) => {
                (self.seen, self.due) = (ballot.map(|ballot| (ballot, now)), now.after(RETRY_AFTER));
            }
            Swapped::Unknown => self.due = now.after(if self.asking { RETRY_AFTER } else { CHECK_EVERY }),
        }
    }
}

impl Swap {
    /// Whether it asks for the vote, and is not a renewal.
    #[must_use]
    pub fn takes_vote(&self) -> bool {
        let [before, after] =
            [&self.expected, &self.next].map(|ballot| Some(ballot.as_ref()?.rsplit_once(' ')?.0));
        after.is_some() && after != before
    }

    /// Applies the swap to a copy of the record.
    pub fn apply(&self, record: &mut Option<String>) -> Swapped {
        if *record != self.expected {
            return Swapped::Found(record.clone());
        }
        record.clone_from(&self.next);
        Swapped::Done
    }
}

// The paths of earlier releases.
#[doc(hidden)]
pub use BALLOT_PREFIX as TICKET_PREFIX;
