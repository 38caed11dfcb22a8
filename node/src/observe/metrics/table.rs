//! The name, help text and source of every metric.

use super::exposition::{Kind, Value};
use stead_proto::admin::{HandshakeRefusal, Status};
use stead_proto::features::backup::BackupSeen;
use stead_proto::features::database::Stage;
use stead_proto::flood::monitor::ThrottleState;
use stead_proto::liveness::Liveness;
use stead_proto::report::ServiceSeen;

/// Takes a sample: labels besides the node's name, and the value.
type Take<'t> = &'t mut dyn FnMut(&[(&str, &str)], Value);

pub(super) struct Metric {
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    pub(super) help: &'static str,
    pub(super) samples: fn(&Status, Take<'_>),
}

/// The only metric that also exists for a node that does not answer.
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
    gauge("stead_node_info", "Always 1. The labels give the node's version and role.", |status, take| {
        let role = status.state.members.get(&status.node).map_or("", |member| member.role.as_str());
        take(&[("version", &status.version), ("role", role)], true.into());
    }),
    gauge("stead_node_uptime_seconds", "Time since the agent started.", |status, take| {
        take(&[], Value::Ms(status.uptime_ms));
    }),
    gauge("stead_node_ready", "Whether the node has joined the mesh.", |status, take| {
        take(&[], status.waiting.is_none().into());
    }),
    gauge(
        "stead_node_leads",
        "Whether the node is the leader, recently confirmed by a majority.",
        |status, take| {
            take(&[], (status.leader_fresh && status.own.log.leader == Some(status.node)).into());
        },
    ),
    gauge(
        "stead_node_follows",
        "Whether the node follows a leader that a majority recently confirmed.",
        |status, take| {
            take(&[], (status.leader_fresh && status.own.log.leader.is_some()).into());
        },
    ),
    gauge("stead_node_unwell", "1 for each reason why the node reports itself unhealthy.", |status, take| {
        status.own.unwell.iter().for_each(|why| take(&[("reason", why.as_str())], true.into()));
    }),
    gauge(
        "stead_node_part_best",
        "Whether the component uses its best method (1) or a fallback (0) on this kernel.",
        |status, take| {
            status.rungs.iter().for_each(|level| take(&[("part", &level.part)], level.best.into()));
        },
    ),
    // Its forwarder.
    gauge("stead_forwarder_up", "Whether the forwarder and its firewall rules work.", |status, take| {
        status.own.forwarder.iter().for_each(|seen| take(&[], seen.problem.is_none().into()));
    }),
    gauge("stead_forwarder_peers", "Servers that the forwarder is connected to.", |status, take| {
        status.own.forwarder.iter().for_each(|seen| take(&[], count(seen.activity.connected.len())));
    }),
    gauge(
        "stead_forwarder_open_connections",
        "Open connections, from visitors and from other servers.",
        |status, take| {
            status.own.forwarder.iter().for_each(|seen| take(&[], seen.activity.open.into()));
        },
    ),
    counter("stead_forwarder_connections_total", "Forwarded connections, by result.", |status, take| {
        let Some(all) = status.own.forwarder.as_ref().map(|seen| &seen.activity) else { return };
        for (result, total) in
            [("sent", all.sent), ("received", all.received), ("failed", all.failed), ("limited", all.limited)]
        {
            take(&[("result", result)], total.into());
        }
    }),
    counter("stead_forwarder_bytes_total", "Forwarded bytes, in both directions.", |status, take| {
        status.own.forwarder.iter().for_each(|seen| take(&[], seen.activity.bytes.into()));
    }),
    // This node's copy of the replicated state.
    gauge("stead_log_term", "The node's Raft term.", |status, take| take(&[], status.own.log.term.into())),
    gauge("stead_log_applied_index", "Index of the last applied log entry.", |status, take| {
        take(&[], status.state.applied.into());
    }),
    gauge("stead_site_version", "Version of the site configuration.", |status, take| {
        take(&[], status.state.site_version.into())
    }),
    gauge("stead_voters", "Number of voters.", |status, take| {
        take(&[], count(status.state.config.voters.len()))
    }),
    gauge("stead_isolated_nodes", "Number of isolated nodes.", |status, take| {
        take(&[], count(status.state.isolations.len()))
    }),
    gauge(
        "stead_incidents_open",
        "Number of open incidents. List them with `stead incidents --open`.",
        |status, take| {
            take(
                &[],
                count(
                    status
                        .state
                        .incidents
                        .iter()
                        .filter(|incident| incident.closed_unix_ms.is_none())
                        .count(),
                ),
            );
        },
    ),
    // Peers.
    gauge("stead_peer_up", "Whether most observers can reach the peer.", |status, take| {
        status.peers.iter().for_each(|peer| {
            take(&[("peer", &status.state.name_of(peer.node))], (peer.liveness == Liveness::Up).into())
        });
    }),
    gauge("stead_peer_silence_seconds", "Time since the last message from the peer.", |status, take| {
        for (peer, reach) in &status.own.reach {
            take(&[("peer", &status.state.name_of(*peer))], Value::Ms(reach.heard_ms_ago.into()));
        }
    }),
    gauge("stead_peer_round_trip_seconds", "Round-trip time to the peer.", |status, take| {
        for (peer, reach) in status.own.reach.iter().filter(|(_, reach)| reach.rtt_us > 0) {
            take(&[("peer", &status.state.name_of(*peer))], Value::Us(reach.rtt_us.into()));
        }
    }),
    // Endpoints and services.
    gauge(
        "stead_endpoint_serving",
        "Whether the node serves the endpoint. The sum over all nodes never exceeds 1.",
        |status, take| {
            status.endpoints.iter().for_each(|endpoint| {
                take(&[("endpoint", endpoint.name.as_str())], endpoint.serving.is_some().into())
            });
        },
    ),
    gauge(
        "stead_endpoint_lease_seconds",
        "Time left on the node's lease for the endpoint.",
        |status, take| {
            let serving =
                status.endpoints.iter().filter_map(|endpoint| Some((&endpoint.name, endpoint.serving?.1)));
            serving.for_each(|(name, ms)| take(&[("endpoint", name.as_str())], Value::Ms(ms)));
        },
    ),
    gauge(
        "stead_endpoint_plan_index",
        "Index of the plan under which the node serves the endpoint. It changes after a move.",
        |status, take| {
            let serving =
                status.endpoints.iter().filter_map(|endpoint| Some((&endpoint.name, endpoint.serving?.0)));
            serving.for_each(|(name, epoch)| take(&[("endpoint", name.as_str())], epoch.plan.into()));
        },
    ),
    gauge(
        "stead_endpoint_ready",
        "Whether the endpoint's services are healthy on the node.",
        |status, take| {
            status
                .endpoints
                .iter()
                .for_each(|endpoint| take(&[("endpoint", endpoint.name.as_str())], endpoint.ready.into()));
        },
    ),
    gauge(
        "stead_endpoint_holding_page",
        "Whether the node shows visitors the error page.",
        |status, take| {
            status.endpoints.iter().for_each(|endpoint| {
                take(&[("endpoint", endpoint.name.as_str())], endpoint.holding_page.into())
            });
        },
    ),
    gauge(
        "stead_endpoint_working",
        "Whether the node serves the endpoint with healthy services and working pages.",
        |status, take| {
            let site = &status.state.site;
            site.endpoints.keys().for_each(|name| {
                take(&[("endpoint", name.as_str())], status.own.serves_visitors(site, name).into())
            });
        },
    ),
    gauge(
        "stead_page_ok",
        "Whether the page works on the node and is like the holder's. Absent until it was fetched.",
        |status, take| {
            for (endpoint, seen) in &status.own.pages {
                for page in seen.pages.iter().filter(|page| page.fetches > 0) {
                    take(
                        &[("endpoint", endpoint.as_str()), ("url", &page.url)],
                        page.problem.is_none().into(),
                    );
                }
            }
        },
    ),
    gauge(
        "stead_service_healthy",
        "Whether the service is healthy on the node. Absent until enough health checks have run.",
        |status, take| {
            for (name, seen) in &status.own.services {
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
        "Outgoing connection attempts in the last second, including dropped ones.",
        |status, take| {
            take(&[], status.own.traffic.out.syn.into());
        },
    ),
    gauge(
        "stead_syn_out_cut",
        "Outgoing connection attempts that the SYN limit dropped in the last second.",
        |status, take| {
            take(&[], status.own.traffic.out.cut.into());
        },
    ),
    gauge(
        "stead_syn_out_unanswered",
        "Outgoing connection attempts in the last second that were sent but not answered.",
        |status, take| {
            take(&[], status.own.traffic.out.unanswered.into());
        },
    ),
    gauge("stead_syn_in", "Incoming connection attempts in the last second.", |status, take| {
        take(&[], status.own.traffic.inbound.syn.into());
    }),
    gauge(
        "stead_syn_in_queue_full",
        "Incoming connection attempts in the last second that found the queue full.",
        |status, take| {
            take(&[], status.own.traffic.inbound.queue_full.into());
        },
    ),
    gauge("stead_flood_out", "Whether the node is sending a SYN flood.", |status, take| {
        take(
            &[],
            status.own.traffic.flood.as_ref().is_some_and(|flood| flood.ended_unix_ms.is_none()).into(),
        );
    }),
    gauge("stead_flood_in", "Whether the node is receiving a SYN flood.", |status, take| {
        take(&[], status.own.traffic.attack.is_some_and(|attack| attack.ended_unix_ms.is_none()).into());
    }),
    gauge(
        "stead_throttled",
        "Whether the SYN limit is throttling the node's outgoing connections.",
        |status, take| {
            take(&[], (status.own.traffic.posture == ThrottleState::Throttled).into());
        },
    ),
    // TLS certificates.
    gauge(
        "stead_certificate_expiry_timestamp_seconds",
        "When the node's certificate expires. 0 if it has none.",
        |status, take| {
            for seen in &status.own.certificates {
                take(&[("certificate", seen.name.as_str())], seen.expires_unix_s.unwrap_or_default().into());
            }
        },
    ),
    gauge(
        "stead_certificate_problem",
        "Whether the certificate needs attention. `stead doctor` says why.",
        |status, take| {
            for seen in &status.own.certificates {
                take(&[("certificate", seen.name.as_str())], seen.problem().is_some().into());
            }
        },
    ),
    // Databases.
    gauge(
        "stead_database_primary",
        "Whether the node is the primary of the database, and serves it.",
        |status, take| {
            for (name, seen) in status.own.databases.iter().flat_map(|all| &all.copies) {
                take(&[("database", name.as_str())], (seen.stage == Stage::Primary).into());
            }
        },
    ),
    gauge(
        "stead_database_synchronous_copies",
        "Copies that have every acknowledged commit.",
        |status, take| {
            for (name, record) in &status.state.databases {
                take(&[("database", name.as_str())], count(record.synced.len()));
            }
        },
    ),
    gauge(
        "stead_database_problem",
        "Whether the node's copy needs attention. `stead status` says why.",
        |status, take| {
            for (name, seen) in status.own.databases.iter().flat_map(|all| &all.copies) {
                take(&[("database", name.as_str())], seen.problem.is_some().into());
            }
        },
    ),
    // Directories.
    gauge("stead_files_waiting", "Changes of other nodes that the node has yet to copy.", |status, take| {
        status
            .own
            .files
            .iter()
            .for_each(|(name, seen)| take(&[("files", name.as_str())], u64::from(seen.waiting).into()));
    }),
    gauge(
        "stead_files_problem",
        "Whether the node's directory needs attention. `stead status` says why.",
        |status, take| {
            status
                .own
                .files
                .iter()
                .for_each(|(name, seen)| take(&[("files", name.as_str())], seen.problem.is_some().into()));
        },
    ),
    // The server itself.
    gauge(
        "stead_integrity_changes",
        "System files, SSH keys and accounts that differ from the node's baseline.",
        |status, take| {
            status.own.integrity.iter().for_each(|seen| take(&[], u64::from(seen.count).into()));
        },
    ),
    gauge("stead_firewall_problem", "Whether the node cannot apply its firewall rules.", |status, take| {
        status.own.firewall.iter().for_each(|seen| take(&[], seen.problem.is_some().into()));
    }),
    gauge("stead_firewall_banned", "Sources that the node bans for failed SSH logins.", |status, take| {
        status.own.firewall.iter().for_each(|seen| take(&[], u64::from(seen.banned).into()));
    }),
    // Backups.
    gauge(
        "stead_backup_newest_timestamp_seconds",
        "When the node's newest snapshot was begun.",
        |status, take| {
            each_backup(status, take, |seen| Some(seen.newest.as_ref()?.unix_ms / 1_000));
        },
    ),
    gauge(
        "stead_backup_proven_timestamp_seconds",
        "The same for the last one that it has restored.",
        |status, take| {
            each_backup(status, take, |seen| Some(seen.proven_unix_ms? / 1_000));
        },
    ),
    gauge("stead_backup_newest_bytes", "The size of the newest dump, before compression.", |status, take| {
        each_backup(status, take, |seen| Some(seen.newest.as_ref()?.bytes));
    }),
    gauge(
        "stead_backup_problem",
        "Whether the node's backup needs attention. `stead status` says why.",
        |status, take| {
            each_backup(status, take, |seen| Some(seen.is_lasting.into()));
        },
    ),
    // Notifications; only the leader has these values.
    gauge(
        "stead_recipient_untold",
        "Incidents that the recipient has not been notified of yet.",
        |status, take| {
            status
                .recipients
                .iter()
                .for_each(|seen| take(&[("recipient", seen.to.as_str())], seen.waiting.into()));
        },
    ),
    gauge(
        "stead_recipient_failing_seconds",
        "How long notifications to the recipient have been failing.",
        |status, take| {
            for seen in &status.recipients {
                let ms = seen.failing.as_ref().map_or(0, |(_, ms)| *ms);
                take(&[("recipient", seen.to.as_str())], Value::Ms(ms));
            }
        },
    ),
    // Transport.
    counter(
        "stead_handshakes_refused_total",
        "Handshakes that the node refused, including those from unknown hosts.",
        |status, take| {
            status
                .transport
                .refused
                .iter()
                .for_each(|(why, number)| take(&[("cause", cause(*why))], (*number).into()));
        },
    ),
    counter(
        "stead_handshakes_refused_by_peers_total",
        "Outgoing handshakes that peers refused.",
        |status, take| {
            status
                .transport
                .refused_by_peers
                .iter()
                .for_each(|(why, number)| take(&[("cause", cause(*why))], (*number).into()));
        },
    ),
    counter(
        "stead_datagrams_dropped_total",
        "Lease messages dropped because the queue was full.",
        |status, take| {
            take(&[], status.transport.datagrams_dropped.into());
        },
    ),
    counter(
        "stead_reports_dropped_total",
        "Reports that were replaced by a newer one before they were sent.",
        |status, take| {
            take(&[], status.transport.reports_dropped.into());
        },
    ),
    counter("stead_calls_timed_out_total", "Requests to peers that timed out.", |status, take| {
        take(&[], status.transport.calls_timed_out.into());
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

fn each_backup(status: &Status, take: Take<'_>, value: fn(&BackupSeen) -> Option<u64>) {
    for (name, value) in status.own.backups.iter().filter_map(|(name, seen)| Some((name, value(seen)?))) {
        take(&[("backup", name.as_str())], value.into());
    }
}
