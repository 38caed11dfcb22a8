//! `stead recover`: what is left, and what could be lost.

use super::paint::Paint;
use super::table::Table;
use crate::json::{LostNode, Recovery, Survivor};
use crate::words::{list, span};
use std::fmt::Write;

/// Before it is done, and afterwards.
pub(crate) fn recovery(recovery: &Recovery, paint: Paint) -> String {
    if recovery.done {
        return done(recovery);
    }
    let mut text =
        String::from("More than half of the voters do not answer, so the mesh cannot change anything.\n\n");
    let mut survivors =
        Table::new(["remaining", "log entry", "term", "committed", "digest", "last majority"]);
    for one in &recovery.survivors {
        let Survivor { node, last_index, last_term, committed, digest, quorum_ms_ago, .. } = one;
        survivors.row([
            node.clone(),
            last_index.to_string(),
            last_term.to_string(),
            committed.to_string(),
            digest.chars().take(12).collect(),
            quorum_ms_ago.map_or_else(|| "none since its start".into(), |ms| format!("{} ago", span(ms))),
        ]);
    }
    text.push_str(&survivors.render(paint));
    text.push('\n');
    let mut lost = Table::new(["given up", "role", "address", "last heard", "log entry"]);
    for one in &recovery.lost {
        let LostNode { node, role, addresses, heard_ms_ago, last_index } = one;
        lost.row([
            node.clone(),
            (*role).into(),
            addresses.join(" "),
            heard_ms_ago
                .map_or_else(|| "not since the others started".into(), |ms| format!("{} ago", span(ms))),
            last_index.map(|index| index.to_string()).unwrap_or_default(),
        ]);
    }
    text.push_str(&lost.render(paint));
    let _ = writeln!(text, "\nThe mesh continues with the data of {}. Possible losses:", recovery.heir);
    for risk in &recovery.risks {
        let _ = writeln!(text, "  - {risk}");
    }
    text.push_str(&warning(recovery));
    text
}

/// What nobody but the operator can prevent.
fn warning(recovery: &Recovery) -> String {
    let names: Vec<&str> = recovery.lost.iter().map(|lost| lost.node.as_str()).collect();
    format!(
        "\nMAKE SURE THAT {} {} OFF FOR GOOD: deleted, or powered off at the provider. If several of them come back and cannot \
         reach the others, they may serve the site a second time. If they reach one of the others, they stop.\n",
        list(&names),
        if names.len() == 1 { "IS" } else { "ARE" }
    )
}

fn done(recovery: &Recovery) -> String {
    let heir = &recovery.heir;
    let mut text = format!("The mesh works again, with the data of {heir}.\n");
    match recovery.served {
        Some(true) => text.push_str("Every endpoint is served.\n"),
        Some(false) => text.push_str("Not every endpoint is served yet. `stead why ENDPOINT` shows why.\n"),
        None => {}
    }
    text.push_str(
        "It has few servers now. Add new ones with `stead admit NAME=ADDRESS --out DIR`. You can use the old names again; the old \
         keys are refused for ever.\n",
    );
    text
}
