//! Servers of two releases in one mesh: whom a higher mesh version waits for.

use crate::agreement::{Agreement, node_name};
use crate::words::span;
use stead_proto::admin::Status;
use stead_proto::codec::versions::MeshVersion;

/// A reason for each member that does not read more than the mesh writes, if another one does.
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
                Some(format!("{name} runs {newest} for {}", span(status.uptime_ms)))
            }
            Some(status) => Some(format!("{name} runs {}", status.version)),
        }
    };
    state.trusted().filter_map(reason).collect()
}
