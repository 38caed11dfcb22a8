//! The traffic of each node, from its answer or from its last report to a peer.

use super::node::node;
use crate::agreement::{Agreement, NodeAnswer, node_name};
use crate::json::{
    Alarm, DetectorLevel, DetectorState, InboundFlood, Incoming, OutboundFlood, Outgoing, Posture, Syn,
    TopDestination, Traffic,
};
use crate::words::terminal_safe;
use stead_proto::detect::{Detector, Inbound, Level};
use stead_proto::flood::monitor::{Attacked, Flood, InSeen, OutSeen, ThrottleState, TrafficSeen};
use stead_proto::id::NodeId;

/// All nodes, by ID.
pub(crate) fn syn(agreement: &Agreement<'_>) -> Syn {
    Syn { nodes: agreement.answers.iter().map(|(id, heard)| traffic(agreement, *id, heard)).collect() }
}

fn traffic(agreement: &Agreement<'_>, id: NodeId, heard: &NodeAnswer) -> Traffic {
    let report = agreement.report_of(id);
    let seen = report.map(|(_, report)| &report.traffic);
    let shown = node(agreement, id, heard);
    Traffic {
        node: node_name(agreement, id),
        opinion: shown.opinion,
        details: shown.details,
        age_ms: report.map(|(age, _)| age).filter(|_| agreement.status_of(id).is_none()),
        posture: seen.map_or(Posture::Unknown, |seen| posture(seen.posture)),
        out: seen.map(|seen| outgoing(&seen.out)),
        inbound: seen.map(|seen| incoming(&seen.inbound)),
        detectors: seen.map(detectors).unwrap_or_default(),
        meddled: seen.and_then(|seen| seen.meddled.as_deref()).map(terminal_safe),
        flood: seen.and_then(|seen| seen.flood.as_ref()).map(outbound),
        attack: seen.and_then(|seen| seen.attack.as_ref()).map(inbound),
    }
}

const fn posture(posture: ThrottleState) -> Posture {
    match posture {
        ThrottleState::Unlimited => Posture::NoLimit,
        ThrottleState::Free => Posture::Free,
        ThrottleState::Throttled => Posture::Throttled,
    }
}

fn outgoing(seen: &OutSeen) -> Outgoing {
    let top = |(address, share_per_mille): (std::net::IpAddr, u16)| TopDestination {
        address: address.to_string(),
        share_per_mille,
    };
    Outgoing {
        syn: seen.syn,
        cut: seen.cut,
        forged: seen.forged,
        unanswered: seen.unanswered,
        destinations: seen.destinations,
        top: seen.top.map(top),
    }
}

const fn incoming(seen: &InSeen) -> Incoming {
    Incoming {
        syn: seen.syn,
        queue_full: seen.queue_full,
        alarm: match seen.state {
            Inbound::Blind => Alarm::Blind,
            Inbound::Quiet => Alarm::Quiet,
            Inbound::UnderAttack => Alarm::UnderAttack,
        },
        shielded: seen.shielded,
    }
}

fn detectors(seen: &TrafficSeen) -> Vec<DetectorState> {
    // A detector that loses its input while it fires keeps its level, and is also marked as lost.
    let silent = seen.blinded.iter().filter(|lost| seen.alarms.iter().all(|(known, _)| known != *lost));
    let said = seen.alarms.iter().copied().chain(silent.map(|lost| (*lost, Level::Blind)));
    let mut said: Vec<(Detector, Level)> = said.filter(|(_, level)| *level != Level::Calm).collect();
    said.sort_unstable();
    let says = |(detector, level): (Detector, Level)| DetectorState {
        code: detector.code(),
        level: word(level),
        lost: seen.blinded.contains(&detector),
        finds: detector.finds(),
    };
    said.into_iter().map(says).collect()
}

const fn word(level: Level) -> DetectorLevel {
    match level {
        Level::Blind => DetectorLevel::Blind,
        Level::Calm => DetectorLevel::Calm,
        Level::Suspect => DetectorLevel::Suspect,
        Level::Convict => DetectorLevel::Convict,
    }
}

fn outbound(flood: &Flood) -> OutboundFlood {
    OutboundFlood {
        began_unix_ms: flood.began_unix_ms,
        ended_unix_ms: flood.ended_unix_ms,
        proven: flood.worst == Level::Convict,
        detectors: flood.detectors.iter().map(|detector| detector.code()).collect(),
        peak: flood.peak,
        sent: flood.sent,
        escaped: flood.escaped,
        targets: flood.targets.iter().map(ToString::to_string).collect(),
        programs: flood.senders.iter().map(|sender| terminal_safe(sender)).collect(),
    }
}

const fn inbound(attack: &Attacked) -> InboundFlood {
    InboundFlood {
        began_unix_ms: attack.began_unix_ms,
        ended_unix_ms: attack.ended_unix_ms,
        peak: attack.peak,
        received: attack.received,
        queue_full: attack.queue_full,
    }
}
