//! What would happen if a holder were lost now, by the rules of `stead what-if`.

use crate::agreement::Agreement;
use crate::json::Takeover;
use std::collections::BTreeMap;
use stead_proto::id::{Name, NodeId};
use stead_proto::state::State;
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
        let server = server.filter(|server| has_files(agreement, state, name, holder, server.node));
        all.push(Takeover {
            endpoint: name.to_string(),
            by: server.map(|server| state.name_of(server.node)),
            cold: state.site.is_cold(spec),
        });
    }
    all
}

/// Whether `standby` has a usable copy of the endpoint's SQLite and Redis data, and of each directory that it shares with the holder.
fn has_files(
    agreement: &Agreement<'_>,
    state: &State,
    endpoint: &Name,
    holder: NodeId,
    standby: NodeId,
) -> bool {
    state.site.files.iter().all(|(name, spec)| {
        let servers = state.files_servers(name);
        let is_needed = spec.writer().map_or(servers.contains(&standby), |writer| writer == endpoint);
        if !is_needed || !servers.contains(&holder) {
            return true;
        }
        let seen = agreement.recent_report_of(standby).and_then(|report| report.files.get(name));
        seen.is_some_and(|seen| seen.behind_ms.contains_key(&holder) && !seen.has_no_copy() && !seen.is_held)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::{self, name};
    use stead_proto::features::files::FilesSeen;
    use stead_proto::features::files::spec::{FilesKind, FilesSpec, Intake};

    #[test]
    fn a_standby_without_a_usable_copy_of_the_files_is_not_promised() {
        let good = FilesSeen { files: 1, behind_ms: [(NodeId(1), 900)].into(), ..FilesSeen::default() };
        let cases = [
            (Some(good.clone()), true),
            (None, false),
            (Some(FilesSeen { behind_ms: BTreeMap::new(), ..good.clone() }), false),
            (Some(FilesSeen { files: 0, problem: Some(String::new()), ..good.clone() }), false),
            (Some(FilesSeen { is_held: true, ..good }), false),
        ];
        for kind in [FilesKind::Directory, FilesKind::Sqlite { endpoint: name("www") }] {
            let on = vec![name("a"), name("b")];
            let spec = FilesSpec {
                acknowledged: Vec::new(),
                on,
                path: "/srv/data".into(),
                every_ms: 5_000,
                kind,
                intake: Intake::default(),
            };
            for (seen, is_promised) in &cases {
                let mut answers = sample::healthy();
                for node in 1..=3 {
                    sample::status(&mut answers, node).state.site.files.insert(name("data"), spec.clone());
                }
                sample::status(&mut answers, 2)
                    .own
                    .files
                    .extend(seen.clone().map(|seen| (name("data"), seen)));
                assert_eq!(takeovers(&Agreement::of(&answers))[0].by.is_some(), *is_promised, "{seen:?}");
            }
        }
    }
}
