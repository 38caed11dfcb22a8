//! What would happen if a holder were lost now, by the rules of `stead what-if`.

use crate::agreement::Agreement;
use crate::json::Takeover;
use std::collections::BTreeMap;
use stead_proto::what_if::SimulatedMesh;

/// One for each endpoint that has a holder.
pub(crate) fn takeovers(agreement: &Agreement<'_>) -> Vec<Takeover> {
    let Some(state) = agreement.state() else { return Vec::new() };
    let up: BTreeMap<_, _> =
        state.trusted().filter_map(|node| Some((node, agreement.recent_report_of(node)?.clone()))).collect();
    let mut all = Vec::new();
    for (name, spec) in &state.site.endpoints {
        let Some(holder) = agreement.holding(name).holder else { continue };
        let mut mesh = SimulatedMesh::of(state, up.clone());
        mesh.lose(&[holder].into());
        let then = mesh.outlook();
        let has_databases = then.databases.values().all(Option::is_some);
        let server = then.endpoints.get(name).copied().flatten();
        let server = server.filter(|server| server.ready && !server.has_bad_pages && has_databases);
        all.push(Takeover {
            endpoint: name.to_string(),
            by: server.map(|server| state.name_of(server.node)),
            cold: state.site.is_cold(spec),
        });
    }
    all
}
