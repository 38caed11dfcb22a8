//! The forwarders of a mesh, from the reports of its nodes.

use super::json::Forwarder;
use crate::agreement::{Agreement, node_name};
use crate::words::list;
use stead_proto::features::forwarding::{Activity, ForwarderSeen};
use stead_proto::id::NodeId;

pub(crate) fn forwarders(agreement: &Agreement<'_>) -> Vec<Forwarder> {
    let fresh = |node: NodeId| Some((node, agreement.recent_report_of(node)?.forwarder.as_ref()?));

    let forwarder = |(node, seen): (NodeId, &ForwarderSeen)| {
        let Activity { ref connected, open, sent, received, failed, limited, bytes } = seen.activity;
        let name = |node: &NodeId| node_name(agreement, *node);
        Forwarder {
            node: name(&node),
            port: seen.port,
            problem: seen.problem.clone(),
            connected: connected.iter().map(name).collect(),
            unreachable: seen.unreachable.iter().map(name).collect(),
            open,
            sent,
            received,
            failed,
            limited,
            bytes,
        }
    };
    agreement.state().into_iter().flat_map(|state| state.trusted()).filter_map(fresh).map(forwarder).collect()
}

pub(crate) fn advice(forwarder: &Forwarder) -> Option<String> {
    let Forwarder { node, port, problem, unreachable, .. } = forwarder;
    const COST: &str = "After a move, some visitors wait for DNS.";
    match problem {
        Some(why) => {
            Some(format!("The forwarder on {node} does not work: {why}. {COST} The agent keeps trying."))
        }
        None if unreachable.is_empty() => None,
        None => Some(format!(
            "{node} cannot forward visitors to {}. {COST} Open UDP port {port} between the servers.",
            list(unreachable)
        )),
    }
}
