//! The forwarders of a mesh, from the reports of its nodes.

use super::json::Forwarder;
use crate::agreement::{Agreement, node_name};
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
