//! Every metric: what it is called, what it means, and where it comes from.

use super::exposition::{Kind, Value};
use stead_proto::admin::{HandshakeRefusal, Status};
use stead_proto::flood::monitor::Posture;
use stead_proto::liveness::Liveness;
use stead_proto::report::ServiceSeen;

/// Takes a sample: labels besides the node's name, and the value.
type Take<'t> = &'t mut dyn FnMut(&[(&str, &str)], Value);

/// One metric.
pub(super) struct Metric {
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    pub(super) help: &'static str,
    pub(super) samples: fn(&Status, Take<'_>),
}

/// Of this one there is something to say even if a node says nothing.
pub(super) const ANSWERS: &str = "stead_node_answers";

const fn gauge(name: &'static str, help: &'static str, samples: fn(&Status, Take<'_>)) -> Metric {
    Metric { name, kind: Kind::Gauge, help, samples }
}

const fn counter(name: &'static str, help: &'static str, samples: fn(&Status, Take<'_>)) -> Metric {
    Metric { name, kind: Kind::Counter, help, samples }
}

/// All but [`ANSWERS`].
pub(super) const METRICS: &[Metric] = &[
    // The node.
    gauge("stead_node_info", "Always 1; its labels tell what the node is.", |s, take| {
        let role = s.state.members.get(&s.node).map_or("", |member| member.role.as_str());
        take(&[("version", &s.version), ("role", role)], true.into());
    }),
    gauge("stead_node_uptime_seconds", "For how long its agent has been running.", |s, take| {
        take(&[], Value::Ms(s.uptime_ms));
    }),
    gauge("stead_node_ready", "Whether it takes part: 0 while something keeps it from that.", |s, take| {
        take(&[], s.waiting.is_none().into());
    }),
    gauge("stead_node_leads", "Whether it leads, and a majority has lately said so.", |s, take| {
        take(&[], (s.leader_fresh && s.own.log.leader == Some(s.node)).into());
    }),
    gauge(
        "stead_node_follows",
        "Whether it follows a leader whom a majority has lately confirmed.",
        |s, take| {
            take(&[], (s.leader_fresh && s.own.log.leader.is_some()).into());
        },
    ),
    gauge("stead_node_unwell", "1 for each reason for which it distrusts itself.", |s, take| {
        s.own.unwell.iter().for_each(|why| take(&[("reason", why.as_str())], true.into()));
    }),
    gauge(
        "stead_node_part_best",
        "Whether a part of it can do all that it is made for on this kernel.",
        |s, take| {
            s.rungs.iter().for_each(|rung| take(&[("part", &rung.part)], rung.best.into()));
        },
    ),
    // What all have in common, as this node has it.
    gauge("stead_log_term", "The term of its vote.", |s, take| take(&[], s.own.log.term.into())),
    gauge("stead_log_applied_index", "The last log entry that it has applied.", |s, take| {
        take(&[], s.state.applied.into());
    }),
    gauge("stead_site_version", "The version of the site that it has.", |s, take| {
        take(&[], s.state.site_version.into())
    }),
    gauge("stead_voters", "How many nodes vote.", |s, take| take(&[], count(s.state.config.voters.len()))),
    gauge("stead_isolated_nodes", "How many nodes are cut off.", |s, take| {
        take(&[], count(s.state.isolations.len()))
    }),
    gauge(
        "stead_incidents_open",
        "How many incidents are open: `stead incidents --open` tells them.",
        |s, take| {
            take(
                &[],
                count(s.state.incidents.iter().filter(|incident| incident.closed_unix_ms.is_none()).count()),
            );
        },
    ),
    // The others, as it sees them.
    gauge("stead_peer_up", "Whether most observers hear the peer.", |s, take| {
        s.peers
            .iter()
            .for_each(|p| take(&[("peer", &s.state.name_of(p.node))], (p.liveness == Liveness::Up).into()));
    }),
    gauge("stead_peer_silence_seconds", "How long ago this node heard the peer itself.", |s, take| {
        for (peer, reach) in &s.own.reach {
            take(&[("peer", &s.state.name_of(*peer))], Value::Ms(reach.heard_ms_ago.into()));
        }
    }),
    gauge("stead_peer_round_trip_seconds", "How long a packet takes to the peer and back.", |s, take| {
        for (peer, reach) in s.own.reach.iter().filter(|(_, reach)| reach.rtt_us > 0) {
            take(&[("peer", &s.state.name_of(*peer))], Value::Us(reach.rtt_us.into()));
        }
    }),
    // Endpoints and services.
    gauge(
        "stead_endpoint_serving",
        "Whether it serves the endpoint: the sum over all nodes is never above 1.",
        |s, take| {
            s.endpoints
                .iter()
                .for_each(|e| take(&[("endpoint", e.name.as_str())], e.serving.is_some().into()));
        },
    ),
    gauge(
        "stead_endpoint_lease_seconds",
        "For how long it may serve the endpoint without renewing.",
        |s, take| {
            let serving = s.endpoints.iter().filter_map(|e| Some((&e.name, e.serving?.1)));
            serving.for_each(|(name, ms)| take(&[("endpoint", name.as_str())], Value::Ms(ms)));
        },
    ),
    gauge(
        "stead_endpoint_plan_index",
        "The plan under which it serves the endpoint: another one after a move.",
        |s, take| {
            let serving = s.endpoints.iter().filter_map(|e| Some((&e.name, e.serving?.0)));
            serving.for_each(|(name, epoch)| take(&[("endpoint", name.as_str())], epoch.plan.into()));
        },
    ),
    gauge(
        "stead_endpoint_ready",
        "Whether the services that the endpoint needs are healthy here.",
        |s, take| {
            s.endpoints.iter().for_each(|e| take(&[("endpoint", e.name.as_str())], e.ready.into()));
        },
    ),
    gauge("stead_endpoint_holding_page", "Whether visitors get the holding page from here.", |s, take| {
        s.endpoints.iter().for_each(|e| take(&[("endpoint", e.name.as_str())], e.holding_page.into()));
    }),
    gauge(
        "stead_service_healthy",
        "Whether the service works here; absent until it was probed long enough.",
        |s, take| {
            for (name, seen) in &s.own.services {
                let healthy = match seen {
                    ServiceSeen::Unknown => continue,
                    ServiceSeen::Healthy => true,
                    ServiceSeen::Ailing(_) | ServiceSeen::Down(_) => false,
                };
                take(&[("service", name.as_str())], healthy.into());
            }
        },
    ),
    // New connections.
    gauge(
        "stead_syn_out",
        "New connections that it opened in the last second, whether they left or not.",
        |s, take| {
            take(&[], s.own.traffic.out.syn.into());
        },
    ),
    gauge("stead_syn_out_cut", "New connections that its kernel held back in the last second.", |s, take| {
        take(&[], s.own.traffic.out.cut.into());
    }),
    gauge(
        "stead_syn_out_unanswered",
        "New connections of the last second that left and got no answer.",
        |s, take| {
            take(&[], s.own.traffic.out.unanswered.into());
        },
    ),
    gauge("stead_syn_in", "New connections from outside in the last second.", |s, take| {
        take(&[], s.own.traffic.inbound.syn.into());
    }),
    gauge(
        "stead_syn_in_queue_full",
        "New connections from outside that met a full queue in the last second.",
        |s, take| {
            take(&[], s.own.traffic.inbound.queue_full.into());
        },
    ),
    gauge("stead_flood_out", "Whether it sends a SYN flood.", |s, take| {
        take(&[], s.own.traffic.flood.as_ref().is_some_and(|flood| flood.ended_unix_ms.is_none()).into());
    }),
    gauge("stead_flood_in", "Whether it is flooded with SYNs.", |s, take| {
        take(&[], s.own.traffic.attack.is_some_and(|attack| attack.ended_unix_ms.is_none()).into());
    }),
    gauge(
        "stead_throttled",
        "Whether its kernel holds its own new connections down to the limit.",
        |s, take| {
            take(&[], (s.own.traffic.posture == Posture::Throttled).into());
        },
    ),
    // Who is told of incidents; only the leader knows.
    gauge("stead_recipient_untold", "Incidents of which the recipient was not told yet.", |s, take| {
        s.recipients.iter().for_each(|seen| take(&[("recipient", seen.to.as_str())], seen.waiting.into()));
    }),
    gauge(
        "stead_recipient_failing_seconds",
        "For how long notices to the recipient have failed.",
        |s, take| {
            for seen in &s.recipients {
                let ms = seen.failing.as_ref().map_or(0, |(_, ms)| *ms);
                take(&[("recipient", seen.to.as_str())], Value::Ms(ms));
            }
        },
    ),
    // Its connections.
    counter(
        "stead_handshakes_refused_total",
        "Handshakes that it refused; strangers who knock are among them.",
        |s, take| {
            s.transport
                .refused
                .iter()
                .for_each(|(why, number)| take(&[("cause", cause(*why))], (*number).into()));
        },
    ),
    counter(
        "stead_handshakes_refused_by_peers_total",
        "Its own handshakes that other nodes refused.",
        |s, take| {
            s.transport
                .refused_by_peers
                .iter()
                .for_each(|(why, number)| take(&[("cause", cause(*why))], (*number).into()));
        },
    ),
    counter(
        "stead_datagrams_dropped_total",
        "Lease messages that were dropped because too many waited.",
        |s, take| {
            take(&[], s.transport.datagrams_dropped.into());
        },
    ),
    counter(
        "stead_reports_dropped_total",
        "Reports that were replaced by a newer one before they were sent.",
        |s, take| {
            take(&[], s.transport.reports_dropped.into());
        },
    ),
    counter("stead_calls_timed_out_total", "Its own requests to peers that timed out.", |s, take| {
        take(&[], s.transport.calls_timed_out.into());
    }),
];

fn count(number: usize) -> Value {
    u64::try_from(number).unwrap_or(u64::MAX).into()
}

const fn cause(why: HandshakeRefusal) -> &'static str {
    match why {
        HandshakeRefusal::UnknownKey => "unknown-key",
        HandshakeRefusal::EvictedKey => "evicted-key",
        HandshakeRefusal::WrongNode => "wrong-node",
        HandshakeRefusal::WrongMesh => "wrong-mesh",
        HandshakeRefusal::WrongPlane => "wrong-plane",
        HandshakeRefusal::Malformed => "malformed",
        HandshakeRefusal::Crowded => "crowded",
    }
}
