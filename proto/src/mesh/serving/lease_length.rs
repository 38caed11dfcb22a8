//! Measures the delays that could cost this node a lease, and asks for a length that covers them.
//!
//! **Invariant.** A peer can lengthen the lease up to its bound, by answering late. It cannot shorten it below what the others need.

use crate::id::Name;
use crate::lease::Length;
use crate::mesh::Mesh;
use crate::peak::Peak;
use crate::site::lease_mode::{CHOSEN_MAX, Measured};
use crate::time::{Instant, Span};

const REMEMBERED_FOR: Span = Span::from_ms(7_200_000);
/// That of a gate in BPF.
const EXACT_SLACK_MS: u32 = 1;
/// An agent that starts is slow, and not yet connected. That says nothing about later.
const START: Span = Span::from_ms(2_000);
/// Until then it asks for the usual length, because it does not know its delays yet.
const LEARNED_AFTER: Span = Span::from_ms(5_000);

#[derive(Debug)]
pub(crate) struct Delays {
    worst: Peak,
    counts_from: Instant,
    /// When the core was last called.
    called_at: Instant,
}

impl Delays {
    pub(crate) const fn new(now: Instant) -> Self {
        Self { worst: Peak::fading_in(REMEMBERED_FOR), counts_from: now.after(START), called_at: now }
    }

    /// The core is called, and has asked for that by `deadline`.
    pub(crate) fn record_call(&mut self, now: Instant, deadline: Instant) {
        let due = core::mem::replace(&mut self.called_at, now).max(deadline);
        self.record(now, now.since(due));
    }

    /// A delay that no lease would cover is an outage, and no reason to make later ones longer.
    pub(crate) fn record(&mut self, now: Instant, delay: Span) {
        if now.before(delay) >= self.counts_from && delay < CHOSEN_MAX {
            self.worst.record(now, delay);
        }
    }
}

impl Mesh {
    /// `None` for a fixed lease. The farthest voter counts, because a nearer one may be lost at any time.
    pub(crate) fn lease_length(&self, now: Instant, endpoint: &Name) -> Option<Length> {
        let round_trips_us = self.state.config.voters.iter().map(|voter| self.peer_table.rtt_us(*voter));
        let has_learned = now.since(self.started) >= LEARNED_AFTER;
        let round_trip_us = round_trips_us.max().filter(|us| *us > 0 && has_learned);
        let round_trip = round_trip_us.map(|us| Span::from_ns(u64::from(us) * 1_000));
        let slack_ms = self.health.gate().slack_ms;
        let measured = Measured {
            round_trip,
            worst_delay: self.delays.worst.at(now),
            has_exact_gate: slack_ms <= EXACT_SLACK_MS,
        };
        let lease_ms = self.state.site.lease_for(endpoint, measured)?.as_ms().try_into().ok()?;
        Some(Length { lease_ms, slack_ms })
    }
}
