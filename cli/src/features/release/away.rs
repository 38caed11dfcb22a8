//! Finds servers with another release, however new the difference is, and a release that a rebuilt server would not get.

use super::view::{advice, describe, problems};
use crate::commands::away::facts::{APPLY, Facts, Finding};
use crate::words::list;
use stead_proto::id::Digest;
use stead_proto::state::State;

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let state = facts.state;
    let Some(reference) = state.release_reference() else {
        let text = "Nothing compares the code and the configuration of the servers.";
        return vec![Finding::advice("release", text, format!("Add [release] {APPLY}."))];
    };
    let (mut found, lasting) = (Vec::new(), problems(facts.agreement, true));
    for (node, _) in facts.statuses().filter(|(node, _)| state.has_release(*node)) {
        let Some(comparison) = facts.comparisons.get(&node) else {
            let text = format!("{} has not compared its release.", state.name_of(node));
            found.push(Finding::blocking(
                "release",
                text,
                "Run `stead away` again in a minute, from a machine that reaches it.",
            ));
            continue;
        };
        let text = describe(state, node, comparison)
            .filter(|text| !lasting.iter().any(|told| told.starts_with(text)));
        let fix = if comparison.problem.is_some() {
            "Then run `stead sync`.".into()
        } else {
            advice(state, node, comparison)
        };
        found.extend(text.map(|text| Finding::blocking("release", text, fix)));
    }
    if state.site.rebuild.is_some() && found.is_empty() {
        let present = facts.comparisons.get(&reference).map(|comparison| comparison.fingerprint);
        found.extend(for_rebuild(state, present));
    }
    found
}

/// `present` is the fingerprint of the release that all servers run.
fn for_rebuild(state: &State, present: Option<Digest>) -> Option<Finding> {
    let without =
        Vec::from_iter(state.servers_without_approved_release().into_iter().map(|node| state.name_of(node)));
    let text = match state.releases.approved {
        None => "A rebuilt server would get no release.".into(),
        Some(approved) if Some(approved.fingerprint) != present => {
            "A rebuilt server would get another release.".into()
        }
        Some(_) if without.is_empty() => return None,
        Some(_) => format!(
            "The last sync has not stored the approved release on {}, so a rebuilt server may find no copy.",
            list(&without)
        ),
    };
    Some(Finding::blocking("release", text, "Run `stead sync` to approve the present one."))
}

#[cfg(test)]
mod tests {
    use super::super::view::releases;
    use super::*;
    use crate::agreement::Agreement;
    use stead_proto::features::release::listing::Blob;
    use stead_proto::features::release::{Comparison, Ending, SyncRecord};
    use stead_proto::id::NodeId;

    #[test]
    fn a_server_that_missed_the_sync_needs_another_one_although_its_release_is_the_same() {
        let answers = crate::sample::healthy();
        let mut state = Agreement::of(&answers).state().unwrap().clone();
        state.site.release = Some(Box::default());
        let (from, other, fingerprint) = (NodeId(1), NodeId(2), Digest::default());
        let comparisons = [from, other].map(|node| (node, Comparison::default())).into();
        let mut after = |endings| {
            let sync = SyncRecord { index: 7, from, fingerprint, turn: None, endings };
            (state.releases.approved, state.releases.sync) = (sync.stored(), Some(sync));
            let finding = for_rebuild(&state, Some(fingerprint)).map(|finding| finding.text);
            (releases(&state, from, &comparisons, &[].into()).approved, finding)
        };
        let stored = (from, Ending::Stored(Blob { digest: [7; 32], bytes: 7 }));
        let text =
            "The last sync has not stored the approved release on b, so a rebuilt server may find no copy.";
        assert_eq!(after([stored.clone()].into()), (false, Some(text.into())));
        assert_eq!(after([stored, (other, Ending::Same)].into()), (true, None));
    }
}
