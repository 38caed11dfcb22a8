//! The state of a node, from its own answer and those of its peers.

use super::transport;
use crate::agreement::{Agreement, Comparison, NodeAnswer, node_name};
use crate::json::{self, Node, Opinion};
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use stead_proto::id::NodeId;
use stead_proto::liveness::Liveness;
use stead_proto::report::Reach;
use stead_proto::roster::{Member, Standing};

pub(crate) fn node(agreement: &Agreement<'_>, id: NodeId, heard: &NodeAnswer) -> Node {
    let state = agreement.state();
    let member = state.and_then(|state| state.members.get(&id));
    let status = agreement.status_of(id);
    let (opinion, details) = match agreement.opinions.get(&id) {
        Some(Comparison::Agrees) | None => (Opinion::Agrees, Vec::new()),
        Some(Comparison::Behind(entries)) => (Opinion::Behind, vec![format!("lacks {entries} entries")]),
        Some(Comparison::Differs(differences)) => (Opinion::Differs, differences.clone()),
        Some(Comparison::Silent(why)) => (Opinion::Silent, vec![why.clone()]),
    };
    let seen = liveness(agreement, id);
    let serving =
        status.into_iter().flat_map(|status| &status.endpoints).filter(|endpoint| endpoint.serving.is_some());
    let faults = status.map(|status| status.own.faults()).unwrap_or_default();
    Node {
        name: member.map_or_else(|| heard.name.to_string(), |member| member.name.to_string()),
        id: id.0,
        role: member.map(|member| member.role),
        votes: state.is_some_and(|state| state.config.voters.contains(&id)),
        votes_in_ms: status.map(|status| status.votes_in_ms).filter(|ms| *ms > 0),
        drained: member.is_some_and(|member| member.standing == Standing::Drained),
        probation_until_unix_ms: member.and_then(|member| match member.standing {
            Standing::Probation { until_unix_ms, .. } => Some(until_unix_ms),
            Standing::Active | Standing::Drained => None,
        }),
        cut_off: state.and_then(|state| super::cases::isolated_node(state, id)),
        quarantined_unix_ms: state.and_then(|state| Some(state.quarantines.get(&id)?.unix_ms)),
        opinion,
        details,
        via: heard.via.as_ref().map(ToString::to_string),
        liveness: seen.map(|(liveness, _)| word(liveness)),
        liveness_since_ms: seen.map(|(_, since)| since),
        leads: agreement.leader == Some(id),
        follows: status.and_then(|status| status.own.log.leader).map(|leader| node_name(agreement, leader)),
        version: status.map(|status| status.version.clone()),
        uptime_ms: status.map(|status| status.uptime_ms),
        applied: status.map(|status| status.state.applied),
        serves: serving.map(|endpoint| endpoint.name.to_string()).collect(),
        waiting: status.and_then(|status| status.waiting.clone()),
        faults: faults.iter().map(ToString::to_string).collect(),
        unwell: faults.iter().map(|fault| fault.as_str().into()).collect(),
        reach: status
            .into_iter()
            .flat_map(|status| &status.own.reach)
            .map(|seen| reach(agreement, seen))
            .collect(),
        refused: status.and_then(|status| {
            let heard_ms_ago = |peer| status.own.reach_of(peer).map(|reach| reach.heard_ms_ago.into());
            transport::refused(&status.transport, heard_ms_ago, |peer| node_name(agreement, peer))
        }),
        transport: status.map(|status| transport::transport(&status.transport)),
        gate: status.map(|status| status.own.gate.rung.clone()).filter(|rung| !rung.is_empty()),
        shortfalls: status.map(|status| status.own.gate.shortfalls.clone()).unwrap_or_default(),
        host_key: state.and_then(|state| state.host_keys.get(&id)).map(ToString::to_string),
        other_host_keys: other_host_keys(agreement, id),
        addresses: member.map(|member| addresses(agreement, member)).unwrap_or_default(),
        key: member.map(|member| member.key.to_string()),
    }
}

/// The node's addresses in the roster, or the observed ones if all connected peers see it elsewhere.
fn addresses(agreement: &Agreement<'_>, member: &Member) -> Vec<String> {
    let statuses = agreement.answers.keys().filter_map(|other| agreement.status_of(*other));
    let reach = statuses.flat_map(|status| &status.own.reach).filter(|(peer, _)| *peer == member.id);
    let seen: BTreeSet<IpAddr> = reach.filter_map(|(_, reach)| reach.at).collect();
    let known = |at: &IpAddr| member.addresses.iter().any(|known| known.ip().to_canonical() == *at);
    let port = member.addresses.first().map_or(0, SocketAddr::port);
    if seen.is_empty() || seen.iter().any(known) {
        member.addresses.iter().map(ToString::to_string).collect()
    } else {
        seen.into_iter().map(|at| SocketAddr::new(at, port).to_string()).collect()
    }
}

/// Host keys that peers observe and that differ from the expected one.
fn other_host_keys(agreement: &Agreement<'_>, id: NodeId) -> Vec<String> {
    let known = agreement.state().and_then(|state| state.host_keys.get(&id));
    let statuses = agreement.answers.keys().filter_map(|other| agreement.status_of(*other));
    let reach = statuses.flat_map(|status| &status.own.reach).filter(|(peer, _)| *peer == id);
    let others = reach.filter_map(|(_, reach)| reach.host_key()).filter(|key| Some(key) != known);
    others.collect::<BTreeSet<_>>().iter().map(ToString::to_string).collect()
}

fn reach(agreement: &Agreement<'_>, (peer, seen): &(NodeId, Reach)) -> json::Reach {
    json::Reach {
        node: node_name(agreement, *peer),
        heard_ms_ago: seen.heard_ms_ago,
        rtt_us: Some(seen.rtt_us).filter(|rtt_us| *rtt_us > 0),
    }
}

/// The liveness that most peers report, with the longest reported duration. Isolated peers are ignored,
/// because they receive nothing.
fn liveness(agreement: &Agreement<'_>, id: NodeId) -> Option<(Liveness, u64)> {
    let is_trusted = |other: &&NodeId| agreement.state().is_none_or(|state| !state.is_isolated(**other));
    let others = agreement.answers.keys().filter(is_trusted).filter_map(|other| agreement.status_of(*other));
    let views: Vec<(Liveness, u64)> = others
        .flat_map(|status| &status.peers)
        .filter(|peer| peer.node == id)
        .map(|peer| (peer.liveness, peer.since_ms))
        .collect();
    let votes = |liveness: Liveness| views.iter().filter(|(seen, _)| *seen == liveness).count();
    let common = [Liveness::Up, Liveness::Cut, Liveness::Lost].into_iter().max_by_key(|seen| votes(*seen))?;
    views.into_iter().filter(|(seen, _)| *seen == common).max_by_key(|(_, since)| *since)
}

const fn word(liveness: Liveness) -> json::Liveness {
    match liveness {
        Liveness::Up => json::Liveness::Up,
        Liveness::Cut => json::Liveness::Cut,
        Liveness::Lost => json::Liveness::Lost,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample;

    #[test]
    fn liveness_ignores_reports_of_isolated_nodes() {
        let mut answers = sample::cut_off();
        let isolated_node = sample::healthy().remove(&NodeId(2)).unwrap();
        answers.insert(NodeId(2), isolated_node);
        for peer in &mut sample::status(&mut answers, 2).peers {
            peer.liveness = Liveness::Lost;
        }
        let agreement = Agreement::of(&answers);
        assert_eq!([1, 3].map(|id| liveness(&agreement, NodeId(id)).unwrap().0), [Liveness::Up; 2]);
    }
}
