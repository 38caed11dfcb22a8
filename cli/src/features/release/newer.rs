//! Whether a sync would destroy work that was done on the server that it changes.
//!
//! Times tell that only for a file that both servers have. For an extra file and for an image, the approved release tells which
//! server has changed since the last sync.

use stead_proto::features::release::Comparison;
use stead_proto::features::release::listing::{Difference, DifferenceKind};
use stead_proto::id::NodeId;
use stead_proto::state::State;

/// What a server would lose if it got the release with which it has compared its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    /// At most what the other server has replaced or deleted.
    NothingNewer,
    /// Files or images of which nothing tells the age.
    PerhapsNewer,
    Newer,
}

pub(super) fn loss(state: &State, node: NodeId, comparison: &Comparison) -> Loss {
    let has = |kind| comparison.differences.iter().any(|difference| difference.kind == kind);
    let is_cut = usize::try_from(comparison.count).is_ok_and(|count| count > comparison.differences.len());
    let has_ageless = is_cut || comparison.differences.iter().any(is_ageless);
    let is_approved = |fingerprint| state.releases.approved.is_some_and(|it| it.fingerprint == fingerprint);
    if has(DifferenceKind::Newer) {
        return Loss::Newer;
    }
    if is_approved(comparison.fingerprint) && !has_missed_sync(state, comparison.other) {
        return Loss::NothingNewer;
    }
    let has_changed_alone = is_approved(comparison.other_fingerprint)
        && !state.servers_without_approved_release().contains(&node);
    if has_changed_alone && (has_ageless || has(DifferenceKind::Changed)) {
        return Loss::Newer;
    }
    if has_ageless { Loss::PerhapsNewer } else { Loss::NothingNewer }
}

/// Leaves the direction to the operator: a new server's default settings are newer too.
pub(super) fn choice(state: &State, node: NodeId, other: NodeId) -> String {
    if let Some(warning) = warning(state, node, other) {
        return warning;
    }
    let (node, other) = (state.name_of(node), state.name_of(other));
    format!(
        "If you have deployed on {node}, run `stead sync --from {node}`. To discard what {node} has, run `stead sync --from {other}`."
    )
}

/// Takes the place of any advice to copy, while either server may have an intruder.
fn warning(state: &State, node: NodeId, other: NodeId) -> Option<String> {
    let suspect = state.name_of([node, other].into_iter().find(|it| state.is_suspect(*it))?);
    Some(format!(
        "Somebody else may have changed {suspect}. Copy nothing from it until you have looked: `stead inspect {suspect}`."
    ))
}

fn is_ageless(difference: &Difference) -> bool {
    match difference.kind {
        DifferenceKind::Extra => true,
        DifferenceKind::Changed => difference.name.starts_with("image "),
        DifferenceKind::Missing | DifferenceKind::Newer | DifferenceKind::Rights => false,
    }
}

/// After a later sync that has failed, the state no longer tells.
fn has_missed_sync(state: &State, node: NodeId) -> bool {
    let both = state.releases.approved.zip(state.releases.sync.as_ref());
    both.is_some_and(|(approved, last)| approved.index == last.index)
        && state.servers_without_approved_release().contains(&node)
}

/// What to do about a difference.
pub(super) fn advice(state: &State, node: NodeId, comparison: &Comparison) -> String {
    match loss(state, node, comparison) {
        Loss::Newer => choice(state, node, comparison.other),
        Loss::PerhapsNewer | Loss::NothingNewer => warning(state, node, comparison.other)
            .unwrap_or_else(|| "`stead sync` shows all differences, and copies if you agree.".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agreement::Agreement;
    use DifferenceKind::{Changed, Extra, Missing, Newer, Rights};
    use stead_proto::features::release::listing::Blob;
    use stead_proto::features::release::{Ending, SyncRecord};

    const SOURCE: NodeId = NodeId(1);
    const TARGET: NodeId = NodeId(2);
    const APPROVED: u8 = 1;

    #[test]
    fn what_was_deployed_to_the_target_is_newer_also_without_a_later_time() {
        let state = synced(&[SOURCE, TARGET]);
        for (name, kind) in [("/a", Newer), ("/new/", Extra), ("image shop", Changed), ("/a", Changed)] {
            assert_eq!(loss(&state, TARGET, &differing(name, kind, [2, APPROVED])), Loss::Newer, "{name}");
        }
        for kind in [Missing, Rights] {
            assert_eq!(loss(&state, TARGET, &differing("/a", kind, [2, APPROVED])), Loss::NothingNewer);
        }
    }

    #[test]
    fn what_the_source_has_deleted_or_replaced_since_the_last_sync_is_not_newer() {
        let state = synced(&[SOURCE, TARGET]);
        for (name, kind) in [("/old/", Extra), ("image shop", Changed), ("/a", Changed)] {
            assert_eq!(loss(&state, TARGET, &differing(name, kind, [APPROVED, 2])), Loss::NothingNewer);
        }
    }

    #[test]
    fn an_extra_file_may_be_newer_if_both_have_changed_or_the_source_has_missed_a_sync() {
        for (had_it, releases) in [(&[SOURCE, TARGET][..], [2, 3]), (&[TARGET], [APPROVED, 2])] {
            assert_eq!(loss(&synced(had_it), TARGET, &differing("/a", Extra, releases)), Loss::PerhapsNewer);
        }
        let cut = Comparison { count: 1_001, ..differing("/a", Missing, [2, 3]) };
        assert_eq!(loss(&synced(&[SOURCE, TARGET]), TARGET, &cut), Loss::PerhapsNewer);
    }

    #[test]
    fn the_advice_names_the_other_direction_only_for_a_server_that_is_newer() {
        let told =
            |kind, releases| advice(&synced(&[SOURCE, TARGET]), TARGET, &differing("/a", kind, releases));
        assert!(told(Newer, [2, APPROVED]).contains("`stead sync --from b`"));
        assert!(!told(Changed, [APPROVED, 2]).contains("--from"));
    }

    #[test]
    fn no_advice_is_to_copy_from_a_server_that_may_have_an_intruder() {
        let answers = crate::sample::flooded();
        let mut state = synced(&[SOURCE, TARGET]);
        state.incidents = Agreement::of(&answers).state().unwrap().incidents.clone();
        assert!(state.is_suspect(TARGET));
        let to_source = Comparison { other: TARGET, ..differing("/a", Changed, [APPROVED, 2]) };
        for told in [
            advice(&state, TARGET, &differing("/a", Newer, [2, APPROVED])),
            advice(&state, SOURCE, &to_source),
        ] {
            assert!(told.contains("`stead inspect b`") && !told.contains("stead sync"), "{told}");
        }
    }

    /// The first server was the source of the last sync.
    fn synced(servers: &[NodeId]) -> State {
        let answers = crate::sample::healthy();
        let mut state = Agreement::of(&answers).state().unwrap().clone();
        let mut endings =
            std::collections::BTreeMap::from_iter(servers.iter().map(|node| (*node, Ending::Same)));
        endings.insert(servers[0], Ending::Stored(Blob { digest: [7; 32], bytes: 7 }));
        let sync = SyncRecord { turn: None, endings, ..SyncRecord::new(7, servers[0], [APPROVED; 32]) };
        state.site.release = Some(Box::default());
        (state.releases.approved, state.releases.sync) = (sync.stored(), Some(sync));
        state
    }

    fn differing(name: &str, kind: DifferenceKind, [target, source]: [u8; 2]) -> Comparison {
        Comparison {
            fingerprint: [target; 32],
            other: SOURCE,
            other_fingerprint: [source; 32],
            differences: vec![Difference { name: name.into(), kind }],
            count: 1,
            problem: None,
        }
    }
}
