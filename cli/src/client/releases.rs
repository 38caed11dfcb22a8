//! Explains which nodes hold back the mesh version during an upgrade.

use crate::agreement::{Agreement, node_name};
use crate::words::span;
use stead_proto::admin::Status;
use stead_proto::codec::versions::MeshVersion;

/// One reason per member that is not ready for a higher mesh version. Empty if no member is ready.
pub(crate) fn waits_for(agreement: &Agreement<'_>) -> Vec<String> {
    let Some(state) = agreement.state() else { return Vec::new() };
    let heard = || state.trusted().filter_map(|node| agreement.status_of(node));
    let is_ready = |status: &&Status| {
        status.readable.get(&status.node).is_some_and(|version: &MeshVersion| *version > state.version)
    };
    let Some(newest) = heard().find(is_ready).map(|status| status.version.as_str()) else {
        return Vec::new();
    };
    let reason = |node| {
        let name = node_name(agreement, node);
        match agreement.status_of(node) {
            None => Some(format!("{name} does not answer")),
            Some(status) if is_ready(&status) => None,
            Some(status) if status.version == newest => {
                Some(format!("{name} has run {newest} for {}", span(status.uptime_ms)))
            }
            Some(status) => Some(format!("{name} runs {}", status.version)),
        }
    };
    state.trusted().filter_map(reason).collect()
}
