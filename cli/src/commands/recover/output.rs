//! The JSON and text output of `stead recover`.

use crate::json::Document;
use crate::render::{Paint, Table};
use crate::words::{list, span};
use serde::Serialize;
use std::fmt::Write;

/// `recovery`: the nodes that remain, and the possible data loss.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Recovery {
    /// The recovery node: the mesh continues with its log.
    pub(super) heir: String,
    /// The nodes that answer, including the recovery node.
    pub(super) survivors: Vec<Survivor>,
    /// The nodes that do not answer, and are removed.
    pub(super) lost: Vec<LostNode>,
    /// The number of log entries that are kept although no survivor knows whether they were committed.
    pub(super) kept_unconfirmed: usize,
    /// Possible losses, one sentence each.
    pub(super) risks: Vec<String>,
    /// Whether the recovery was carried out; `false` with `--check`.
    pub(super) done: bool,
    /// Whether every endpoint is served again; `null` if nothing was done.
    pub(super) served: Option<bool>,
}

impl Document for Recovery {
    const KIND: &'static str = "recovery";
}

/// A node that answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Survivor {
    /// The node's name.
    pub(super) node: String,
    /// The index of its last log entry.
    pub(super) last_index: u64,
    /// The term of that entry.
    pub(super) last_term: u64,
    /// The last command that it knows to be committed.
    pub(super) committed: u64,
    /// The digest of its state after applying its whole log, 64 hexadecimal digits.
    pub(super) digest: String,
    /// The time since its last contact with a quorum; `null` if it had none since its start.
    pub(super) quorum_ms_ago: Option<u64>,
    /// The number of its entries that are dropped because the recovery node lacks them.
    pub(super) dropped: usize,
}

/// A node that does not answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct LostNode {
    /// The node's name.
    pub(super) node: String,
    /// Its role in the roster.
    pub(super) role: &'static str,
    /// Its addresses, so that the operator can switch it off.
    pub(super) addresses: Vec<String>,
    /// How long ago a survivor heard from it; `null` if none did since its start.
    pub(super) heard_ms_ago: Option<u64>,
    /// The last log index that it reported; `null` if unknown.
    pub(super) last_index: Option<u64>,
}

pub(super) fn render(recovery: &Recovery, paint: Paint) -> String {
    if recovery.done {
        return render_done(recovery);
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

/// Warns of split brain, which only the operator can prevent.
fn warning(recovery: &Recovery) -> String {
    let names: Vec<&str> = recovery.lost.iter().map(|lost| lost.node.as_str()).collect();
    format!(
        "\nMAKE SURE THAT {} {} OFF PERMANENTLY: deleted, or powered off at the provider. If several of them come back and cannot \
         reach the others, they may serve the site a second time. If they reach one of the others, they stop.\n",
        list(&names),
        if names.len() == 1 { "IS" } else { "ARE" }
    )
}

fn render_done(recovery: &Recovery) -> String {
    let recovery_node = &recovery.heir;
    let mut text = format!("The mesh works again, with the data of {recovery_node}.\n");
    match recovery.served {
        Some(true) => text.push_str("Every endpoint is served.\n"),
        Some(false) => text.push_str("Not every endpoint is served yet. `stead why ENDPOINT` shows why.\n"),
        None => {}
    }
    text.push_str(
        "It has few servers now. Add new ones with `stead deploy root@HOST --add --site site.toml`. You can use the old names again; the old \
         keys are refused permanently.\n",
    );
    text
}
