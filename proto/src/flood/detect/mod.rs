//! The flood detectors: pure functions over [`Sample`]s, one tick at a time.
//!
//! Each detector evaluates a tick, and an `Alarm` holds its level for a while. At `Suspect` the node
//! throttles itself; at `Convict` its peers act. The inbound alarm causes neither.
//!
//! **Invariant.** Integers only, time only from arguments, fixed memory, and no overflow on any input.
//! Inbound traffic never makes a node suspect. Throttling and isolation are decided elsewhere.

mod baseline;
mod conservation;
mod cusum;
mod flow;
mod identity;
mod illegal;
mod inbound;
mod integrity;
mod level;
mod magnitude;
mod outstanding;
mod provenance;
mod raw_other;
#[cfg(test)]
mod test_support;
pub(crate) mod window;

pub use inbound::{Attack, Inbound};
pub use integrity::Integrity;
pub use level::{DetectorState, HOLD, Level};

use crate::telemetry::Sample;
use crate::time::{Instant, Span};
use core::fmt;
use flow::Flow;
use level::{Alarm, Reading};
use serde::{Deserialize, Serialize};

/// The detectors of outbound traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Detector {
    /// D1: SYNs of raw and packet sockets.
    Provenance,
    /// D2: SYNs with a payload or a foreign source address.
    Illegal,
    /// D3: SYNs on the wire that the kernel's TCP did not make.
    Identity,
    /// D4: more unanswered SYNs than the baseline allows.
    Outstanding,
    /// D4, slow channel: unanswered SYNs at a low rate for a long time.
    Drip,
    /// D5: more than 300 unanswered SYNs a second.
    Magnitude,
    /// D6: packets on the uplink that never passed tc.
    Conservation,
    /// D7: raw packets other than SYNs.
    RawOther,
    /// D8: stead's components were tampered with.
    Integrity,
}

impl Detector {
    /// In the order of their numbers.
    pub const ALL: [Self; 9] = [
        Self::Provenance,
        Self::Illegal,
        Self::Identity,
        Self::Outstanding,
        Self::Drip,
        Self::Magnitude,
        Self::Conservation,
        Self::RawOther,
        Self::Integrity,
    ];

    /// The short name that operators see.
    #[must_use]
    pub const fn code(self) -> &'static str {
        match self {
            Self::Provenance => "D1",
            Self::Illegal => "D2",
            Self::Identity => "D3",
            Self::Outstanding => "D4",
            Self::Drip => "D4-slow",
            Self::Magnitude => "D5",
            Self::Conservation => "D6",
            Self::RawOther => "D7",
            Self::Integrity => "D8",
        }
    }

    /// A description for operators.
    #[must_use]
    pub const fn finds(self) -> &'static str {
        match self {
            Self::Provenance => "SYNs from raw or packet sockets, which normal server software does not use",
            Self::Illegal => "SYNs with a payload or a forged source address",
            Self::Identity => "more SYNs than the kernel's TCP stack has sent",
            Self::Outstanding => "a burst of unanswered connections",
            Self::Drip => "a slow, lasting stream of unanswered connections",
            Self::Magnitude => "more than 300 unanswered connections a second",
            Self::Conservation => "packets that bypass the sensors on the uplink",
            Self::RawOther => "a stream of raw-socket packets other than TCP",
            Self::Integrity => "tampering with stead's kernel programs or rules",
        }
    }

    /// Mesh version 1 stores these texts, so they never change. `{:#}` prints them.
    const fn first_wording(self) -> &'static str {
        match self {
            Self::Provenance => {
                "SYNs made by hand, from raw or packet sockets; no server's software does that"
            }
            Self::Illegal => "SYNs with a payload, or from an address that is not the node's",
            Self::Identity => "more SYNs on the wire than the kernel's TCP has made",
            Self::Outstanding => "far more connections begun than answered",
            Self::Drip => "connections that stay unanswered, slowly and for long",
            Self::Magnitude => "more than 300 unanswered connections a second",
            Self::Conservation => "packets on the uplink that passed none of its hooks",
            Self::RawOther => "a stream of packets made by hand that are no TCP",
            Self::Integrity => "a part of stead that was changed without it",
        }
    }
}

impl fmt::Display for Detector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code(), if f.alternate() { self.first_wording() } else { self.finds() })
    }
}

/// The state of all detectors after a tick.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// D1.
    pub provenance: DetectorState,
    /// D2.
    pub illegal: DetectorState,
    /// D3.
    pub identity: DetectorState,
    /// D4.
    pub outstanding: DetectorState,
    /// D4, the slow channel.
    pub drip: DetectorState,
    /// D5.
    pub magnitude: DetectorState,
    /// D6.
    pub conservation: DetectorState,
    /// D7.
    pub raw_other: DetectorState,
    /// D8.
    pub integrity: DetectorState,
    pub inbound: Attack,
}

impl Findings {
    #[must_use]
    pub const fn of(&self, detector: Detector) -> &DetectorState {
        match detector {
            Detector::Provenance => &self.provenance,
            Detector::Illegal => &self.illegal,
            Detector::Identity => &self.identity,
            Detector::Outstanding => &self.outstanding,
            Detector::Drip => &self.drip,
            Detector::Magnitude => &self.magnitude,
            Detector::Conservation => &self.conservation,
            Detector::RawOther => &self.raw_other,
            Detector::Integrity => &self.integrity,
        }
    }

    /// The highest level of any detector; `Blind` only if none has input.
    #[must_use]
    pub fn worst(&self) -> Level {
        Detector::ALL.iter().map(|detector| self.of(*detector).level).max().unwrap_or_default()
    }

    /// The detectors without input.
    pub fn blind(&self) -> impl Iterator<Item = Detector> + '_ {
        Detector::ALL.into_iter().filter(|detector| self.of(*detector).level == Level::Blind)
    }
}

/// All detectors of one node.
#[derive(Clone, Debug)]
pub struct Detectors {
    provenance: provenance::Provenance,
    illegal: illegal::Illegal,
    identity: identity::Identity,
    outstanding: outstanding::Outstanding,
    magnitude: magnitude::Magnitude,
    conservation: conservation::Conservation,
    raw_other: raw_other::RawOther,
    inbound: inbound::InboundAlarm,
    alarms: [Alarm; Detector::ALL.len()],
}

impl Default for Detectors {
    fn default() -> Self {
        Self::new()
    }
}

impl Detectors {
    #[must_use]
    pub fn new() -> Self {
        Self {
            provenance: provenance::Provenance::new(),
            illegal: illegal::Illegal::new(),
            identity: identity::Identity::new(),
            outstanding: outstanding::Outstanding::new(),
            magnitude: magnitude::Magnitude::new(),
            conservation: conservation::Conservation::new(),
            raw_other: raw_other::RawOther::new(),
            inbound: inbound::InboundAlarm::new(),
            alarms: Default::default(),
        }
    }

    /// Evaluates the tick that ended at `now`. `integrity` is the result of the last integrity check, or
    /// `None` if there is no such check.
    pub fn tick(&mut self, now: Instant, sample: &Sample, integrity: Option<Integrity>) -> Findings {
        let (elapsed, flow) = (sample.elapsed, Flow::of(sample));
        let outstanding = self.outstanding.read(elapsed, flow);
        let readings = [
            self.provenance.read(sample),
            self.illegal.read(sample),
            self.identity.read(sample),
            outstanding.fast,
            outstanding.drip,
            self.magnitude.read(elapsed, flow, outstanding.fast.level),
            self.conservation.read(sample),
            self.raw_other.read(sample),
            integrity::read(integrity),
        ];
        let inbound = self.inbound.update(now, sample);
        let [provenance, illegal, identity, outstanding, drip, magnitude, conservation, raw_other, integrity] =
            self.update(now, elapsed, readings);
        Findings {
            provenance,
            illegal,
            identity,
            outstanding,
            drip,
            magnitude,
            conservation,
            raw_other,
            integrity,
            inbound,
        }
    }

    fn update<const N: usize>(
        &mut self,
        now: Instant,
        elapsed: Span,
        readings: [Reading; N],
    ) -> [DetectorState; N] {
        let mut alarms = self.alarms.iter_mut();
        readings
            .map(|reading| alarms.next().map(|alarm| alarm.update(now, elapsed, reading)).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::test_support::{connects, cookies, forged, run};
    use super::*;
    use crate::telemetry::{BySource, Egress, KernelTcp, Uplink};
    use proptest::prelude::*;

    #[test]
    fn a_node_without_sensors_reports_no_input() {
        let findings =
            run(&mut Detectors::new(), &Sample { elapsed: Span::from_ms(100), ..Sample::default() });
        // `run` always gives D8 its input.
        assert_eq!(findings.blind().count(), 8);
        assert_eq!(findings.inbound.state, Inbound::Blind);
    }

    #[test]
    fn an_inbound_flood_raises_no_outbound_alarm() {
        let findings = run(&mut Detectors::new(), &cookies(1_000_000, 0));
        assert_eq!((findings.inbound.state, findings.worst()), (Inbound::UnderAttack, Level::Calm));
    }

    #[test]
    fn slow_traffic_during_a_pause_is_not_a_burst() {
        let pause = Sample { elapsed: Span::from_ms(60_000), ..connects(540, 0) };
        assert_eq!(run(&mut Detectors::new(), &pause).worst(), Level::Calm);
        let raw = Sample { elapsed: Span::from_ms(60_000), ..forged(60) };
        assert_eq!(run(&mut Detectors::new(), &raw).provenance.level, Level::Calm);
    }

    fn count() -> impl Strategy<Value = u64> {
        prop_oneof![0..50_u64, any::<u64>(), Just(u64::MAX)]
    }

    prop_compose! {
        fn egress()(n in prop::array::uniform12(count()), destinations: u32, top_per_mille: u16) -> Egress {
            let [tcp, raw, packet, forwarded, payload, foreign, acks, rsts, again, raw_other, segments, syn_cut] = n;
            Egress {
                syn: BySource { tcp, raw, packet, forwarded },
                syn_with_payload: payload,
                syn_foreign: foreign,
                syn_ack_matched: acks,
                rst_matched: rsts,
                syn_again: again,
                syn_cut,
                raw_other,
                segments,
                destinations,
                top_per_mille,
            }
        }
    }

    prop_compose! {
        fn kernel()(n in prop::array::uniform9(count())) -> KernelTcp {
            let [opens, retransmits, cookies, drops, sent, received, overflows, listen_drops, forwarded] = n;
            KernelTcp {
                active_opens: opens,
                syn_retransmits: retransmits,
                queue_full_cookies: cookies,
                queue_full_drops: drops,
                cookies_sent: sent,
                cookies_received: received,
                listen_overflows: overflows,
                listen_drops,
                forwarded_syn: forwarded,
            }
        }
    }

    prop_compose! {
        fn sample()(
            elapsed in prop_oneof![Just(100_000_000), 0..2_000_000_000_u64, Just(u64::MAX), any::<u64>()],
            egress in prop::option::of(egress()),
            netdev_syn in prop::option::of(count()),
            kernel in prop::option::of(kernel()),
            uplink in prop::option::of((count(), count())),
        ) -> Sample {
            let uplink = uplink.map(|(sent, received)| Uplink { sent, received });
            Sample { elapsed: Span::from_ns(elapsed), egress, netdev_syn, inbound_syn: netdev_syn, kernel, uplink }
        }
    }

    proptest! {
        /// Debug builds check every sum: an overflow would end the test.
        #[test]
        fn no_sample_overflows_or_confirms_a_flood_without_evidence(
            samples in prop::collection::vec((any::<u64>(), sample()), 1..60),
        ) {
            let mut detectors = Detectors::new();
            let mut tc_seen = false;
            for (now, sample) in &samples {
                let findings = detectors.tick(Instant::from_ns(*now), sample, None);
                tc_seen |= sample.egress.is_some();
                prop_assert!(tc_seen || findings.provenance.level == Level::Blind);
                prop_assert!(findings.outstanding.level != Level::Convict);
                prop_assert!(findings.drip.level != Level::Convict);
                prop_assert!(findings.conservation.level != Level::Convict);
            }
        }
    }
}
