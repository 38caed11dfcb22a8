//! The flood monitor of one node: turns sensor counts into actions and into the traffic part of its report.
//!
//! ```text
//! sensors ─ Sample ─▶ detectors ─▶ throttle ─▶ posture ─▶ the limit in the kernel
//!                        │             └──────▶ flood, attack: the records of what happens
//!                        └────────────────────▶ TrafficSeen ─▶ report ─▶ every peer
//! ```
//!
//! **Invariant.** Each tick returns one [`FloodActions`] and has no other effect: no clock, no socket. Inbound
//! traffic never throttles a node.
//!
//! Deliberately absent: how peers react to a confirmed flood, and the quarantine.

mod flood;
mod peer_flood;
mod seen;
mod throttle;

pub use seen::{
    Attacked, Flood, InSeen, OutSeen, QueueSeen, SENDER_BYTES_MAX, SENDERS_MAX, TARGETS_MAX, ThrottleState,
    TrafficSeen,
};

use crate::detect::window::Window;
use crate::detect::{Detector, Detectors, Findings, Inbound, Integrity, Level};
use crate::telemetry::Sample;
use crate::text::bounded_text;
use crate::time::{Instant, Span};
use alloc::{collections::BTreeSet, string::String};
use core::net::IpAddr;
use flood::{Incoming, Outgoing, Tick};
use peer_flood::PeerFlood;
use throttle::Throttle;

/// How long tampering with stead's components is reported.
const TAMPERING_REPORTED_FOR: Span = Span::from_ms(60_000);
/// The smallest share of SYNs for which a destination is recorded as a target.
const TARGET_PER_MILLE_MIN: u16 = 100;

/// The state that the monitor starts from.
#[derive(Clone, Debug, Default)]
pub struct Resumed {
    /// Whether this node's kernel has a SYN limit.
    pub limited: bool,
    /// Whether the previous agent left the node throttled.
    pub throttled: bool,
    /// The flood that the previous agent was recording.
    pub flood: Option<Flood>,
}

/// The input of one tick.
#[derive(Clone, Debug, Default)]
pub struct MonitorInput {
    pub sample: Sample,
    /// SYNs that the SYN limit dropped in the tick; `None` without a limit.
    pub cut: Option<u64>,
    /// The most frequent destination, and its share in thousandths.
    pub top: Option<(IpAddr, u16)>,
    /// The result of the last integrity check.
    pub integrity: Option<Integrity>,
    /// A sentence about tampering: which sensor or rule was removed or changed, and whether it was restored.
    pub meddled: Option<String>,
    /// The peer address that sent the most SYNs in the last second, and their number.
    pub loudest: Option<(IpAddr, u32)>,
    /// Whether the SYN proxy is active.
    pub shielded: bool,
    /// The fullest accept queue of the endpoints' ports.
    pub fullest: Option<QueueSeen>,
}

/// The agent's actions after a tick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FloodActions {
    /// Withdraw the dead-man timer, or keep it withdrawn, so that the SYN limit applies.
    pub throttle: bool,
    /// Turn the SYN proxy on, or keep it on.
    pub syn_proxy: bool,
    /// Search for processes with open raw or packet sockets, which is expensive.
    pub search: bool,
    /// Send a report to the peers at once.
    pub urgent: bool,
}

/// The flood monitor of one node.
#[derive(Clone, Debug)]
pub struct FloodMonitor {
    detectors: Detectors,
    limited: bool,
    throttle: Throttle,
    outgoing: Outgoing,
    incoming: Incoming,
    peer_flood: PeerFlood,
    rates: Rates,
    seen: TrafficSeen,
    /// Detectors that have had input. Only these can be reported as having lost it.
    had_input: BTreeSet<Detector>,
    since_tampering: Span,
    proxy_on: bool,
}

impl FloodMonitor {
    #[must_use]
    pub fn new(resumed: Resumed) -> Self {
        let left = resumed.flood.as_ref().map_or(Level::Suspect, |flood| flood.worst.max(Level::Suspect));
        Self {
            detectors: Detectors::new(),
            limited: resumed.limited,
            throttle: Throttle::resumed(if resumed.throttled { left } else { Level::Calm }),
            outgoing: Outgoing::resumed(resumed.flood),
            incoming: Incoming::default(),
            peer_flood: PeerFlood::default(),
            rates: Rates::new(),
            seen: TrafficSeen::default(),
            had_input: BTreeSet::new(),
            since_tampering: Span::ZERO,
            proxy_on: false,
        }
    }

    /// The traffic part of this node's report.
    #[must_use]
    pub const fn seen(&self) -> &TrafficSeen {
        &self.seen
    }

    /// Whether there is no throttle, alarm or flood record that the next tick could change.
    #[must_use]
    pub fn is_calm(&self) -> bool {
        let TrafficSeen { posture, alarms, flood, attack, .. } = &self.seen;
        *posture != ThrottleState::Throttled && alarms.is_empty() && flood.is_none() && attack.is_none()
    }

    /// The outgoing flood, to be saved across agent restarts.
    #[must_use]
    pub const fn flood(&self) -> Option<&Flood> {
        self.outgoing.record()
    }

    /// Evaluates the tick that ended at `now`. `unix_ms` is used only for the flood records.
    pub fn tick(&mut self, now: Instant, unix_ms: u64, watched: &MonitorInput) -> FloodActions {
        let sample = &watched.sample;
        let elapsed = sample.elapsed;
        let findings = self.detectors.tick(now, sample, watched.integrity);
        // The limit may be installed after the start.
        self.limited |= watched.cut.is_some();
        let counts = Counts::of(sample, watched.cut.unwrap_or_default());
        let throttle = self.throttle.update(elapsed, flood::worst(&findings), counts.cut);

        self.rates.push(elapsed, &counts);
        let target = watched.top.filter(|(_, per_mille)| *per_mille >= TARGET_PER_MILLE_MIN);
        let out = Tick {
            elapsed,
            unix_ms,
            count: counts.sent,
            rate: self.rates.sent,
            part: counts.escaped,
            part_rate: self.rates.sent.saturating_sub(self.rates.cut),
        };
        self.outgoing.tick(throttle, out, &findings, target.map(|(address, _)| address));
        let inbound = Tick {
            elapsed,
            unix_ms,
            count: counts.received,
            rate: self.rates.received,
            part: counts.queue_full,
            part_rate: self.rates.queue_full,
        };
        self.incoming.tick(findings.inbound.state, inbound);

        let before = core::mem::take(&mut self.seen);
        let tampering = self.track_tampering(elapsed, watched, &before);
        self.seen = self.compose(watched, &findings, throttle, tampering);
        FloodActions {
            throttle,
            syn_proxy: self.syn_proxy(sample, findings.inbound.state),
            search: self.rates.forged > 0,
            urgent: is_urgent_change(&before, &self.seen),
        }
    }

    /// Records programs that have a raw or packet socket open while forged SYNs are seen.
    pub fn record_senders(&mut self, senders: &[String]) {
        self.outgoing.record_senders(senders);
    }

    /// SYN cookies handle a flood as well as the SYN proxy does, at less cost to visitors. So the proxy is
    /// turned on only if a full queue drops SYNs, and stays on until the flood ends.
    fn syn_proxy(&mut self, sample: &Sample, state: Inbound) -> bool {
        let drops = sample.kernel.is_some_and(|kernel| kernel.queue_full_drops > 0);
        self.proxy_on = state == Inbound::UnderAttack && (self.proxy_on || drops);
        self.proxy_on
    }

    fn track_tampering(
        &mut self,
        elapsed: Span,
        watched: &MonitorInput,
        before: &TrafficSeen,
    ) -> Option<String> {
        self.since_tampering = self.since_tampering.plus(elapsed);
        match &watched.meddled {
            Some(text) => {
                self.since_tampering = Span::ZERO;
                Some(bounded_text(text))
            }
            None => before.meddled.clone().filter(|_| self.since_tampering < TAMPERING_REPORTED_FOR),
        }
    }

    fn compose(
        &mut self,
        watched: &MonitorInput,
        findings: &Findings,
        throttle: bool,
        tampering: Option<String>,
    ) -> TrafficSeen {
        let egress = watched.sample.egress.unwrap_or_default();
        let posture = match (self.limited, throttle) {
            (false, _) => ThrottleState::Unlimited,
            (true, false) => ThrottleState::Free,
            (true, true) => ThrottleState::Throttled,
        };
        for detector in Detector::ALL {
            if findings.of(detector).level != Level::Blind {
                self.had_input.insert(detector);
            }
        }
        TrafficSeen {
            out: OutSeen {
                syn: self.rates.sent,
                cut: self.rates.cut,
                forged: self.rates.forged,
                unanswered: u32::try_from(findings.outstanding.rate).unwrap_or(u32::MAX),
                destinations: egress.destinations,
                top: watched.top.filter(|_| self.rates.sent > 0),
            },
            inbound: InSeen {
                syn: self.rates.received,
                queue_full: self.rates.queue_full,
                state: findings.inbound.state,
                shielded: watched.shielded,
                member: self.peer_flood.tick(watched.sample.elapsed, watched.loudest),
                fullest: watched.fullest,
            },
            posture,
            alarms: flood::alarms(findings),
            flood: self.outgoing.record().cloned(),
            attack: self.incoming.record(),
            blinded: self
                .had_input
                .iter()
                .copied()
                .filter(|detector| findings.of(*detector).level == Level::Blind)
                .collect(),
            meddled: tampering,
        }
    }
}

/// Whether something changed that cannot wait for the next regular report.
fn is_urgent_change(before: &TrafficSeen, after: &TrafficSeen) -> bool {
    let ended = |seen: &TrafficSeen| {
        let flood = seen.flood.as_ref().map(|flood| (flood.worst, flood.ended_unix_ms.is_some()));
        (flood, seen.attack.map(|attack| attack.ended_unix_ms.is_some()))
    };
    before.posture != after.posture
        || before.alarms != after.alarms
        || before.inbound.state != after.inbound.state
        || before.inbound.shielded != after.inbound.shielded
        || before.inbound.member.is_some() != after.inbound.member.is_some()
        || before.meddled != after.meddled
        || ended(before) != ended(after)
}

/// The SYN counts of one tick.
#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    sent: u64,
    cut: u64,
    escaped: u64,
    forged: u64,
    received: u64,
    queue_full: u64,
}

impl Counts {
    /// The SYN limit at netdev egress comes before tc, so no sensor has counted `limit_cut`. In contrast, tc
    /// counts SYNs before it drops them.
    fn of(sample: &Sample, limit_cut: u64) -> Self {
        let at_tc = sample.egress.map(|egress| egress.syn.sum());
        let tried = sample.netdev_syn.max(at_tc).unwrap_or_default();
        let tc_cut = sample.egress.map_or(0, |egress| egress.syn_cut).min(tried);
        let kernel = sample.kernel.unwrap_or_default();
        Self {
            sent: tried.saturating_add(limit_cut),
            cut: tc_cut.saturating_add(limit_cut),
            escaped: tried.saturating_sub(tc_cut),
            forged: sample.egress.map_or(0, |egress| egress.syn.forged()),
            received: sample.inbound_syn.unwrap_or_default(),
            queue_full: kernel.queue_full_cookies.saturating_add(kernel.queue_full_drops),
        }
    }
}

/// [`Counts`] over the last second.
#[derive(Clone, Debug)]
struct Rates {
    windows: [Window<16>; 5],
    sent: u32,
    cut: u32,
    forged: u32,
    received: u32,
    queue_full: u32,
}

impl Rates {
    fn new() -> Self {
        let windows = core::array::from_fn(|_| Window::new(Span::from_ms(1_000)));
        Self { windows, sent: 0, cut: 0, forged: 0, received: 0, queue_full: 0 }
    }

    fn push(&mut self, elapsed: Span, counts: &Counts) {
        let counts = [counts.sent, counts.cut, counts.forged, counts.received, counts.queue_full];
        let rates =
            [&mut self.sent, &mut self.cut, &mut self.forged, &mut self.received, &mut self.queue_full];
        for ((window, rate), count) in self.windows.iter_mut().zip(rates).zip(counts) {
            *rate = u32::try_from(window.push(elapsed, count)).unwrap_or(u32::MAX);
        }
    }
}

#[cfg(test)]
mod tests;
