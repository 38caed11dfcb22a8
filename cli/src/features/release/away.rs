//! Finds servers with another release, however new the difference is, and a release that a rebuilt server would not get.

use super::view::{SYNC, describe, problems};
use crate::commands::away::facts::{APPLY, Facts, Finding};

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
        let fix = if comparison.problem.is_some() { "Then run `stead sync`." } else { SYNC };
        found.extend(text.map(|text| Finding::blocking("release", text, fix)));
    }
    let approved = state.releases.approved.map(|approved| approved.fingerprint);
    let present = facts.comparisons.get(&reference).map(|comparison| comparison.fingerprint);
    if state.site.rebuild.is_some() && found.is_empty() && approved != present {
        let text = format!(
            "A rebuilt server would get {} release.",
            if approved.is_some() { "another" } else { "no" }
        );
        found.push(Finding::blocking("release", text, "Run `stead sync` to approve the present one."));
    }
    found
}
