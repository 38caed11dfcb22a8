//! `stead incidents ID --evidence` and `--verify`: the evidence for an isolation, checked by an independent
//! verifier.
//!
//! **Invariant.** Only verified evidence is shown, whether it comes from a mesh or from a file.

use crate::agreement::Agreement;
use crate::bundle::verify::{Verdict, verify as verify_bundle};
use crate::bundle::{BYTES_MAX, Bundle};
use crate::commands::admit::genesis;
use crate::commands::shared::lookup;
use crate::commands::shared::session::{Session, state};
use crate::exit::{Exit, Failure};
use crate::json::Document;
use crate::output::Output;
use crate::render::{Paint, tone};
use crate::words::terminal_safe;
use serde::Serialize;
use std::fmt::Write;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use stead_proto::id::NodeId;
use stead_proto::incident::IncidentKind;
use stead_proto::state::{Authority, State};

/// `evidence`: the verified evidence against an isolated node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Evidence {
    /// The mesh ID, 64 hexadecimal digits.
    cluster: String,
    /// The isolated node.
    node: String,
    /// The number of accusers needed.
    needed: usize,
    /// The accusers.
    witnesses: Vec<Accuser>,
    /// The isolated node's own reports, one sentence each.
    reports: Vec<String>,
    /// The number of reports that accusations refer to, but that are missing from the nodes or the file.
    missing: usize,
    /// Nodes that were admitted after the genesis, so their keys are known only from the roster.
    unanchored: Vec<String>,
    /// Nodes that may accuse according to the genesis, but not this roster. Unless an operator removed their
    /// vote, more accusers are needed.
    absent: Vec<String>,
    /// The file that was written, if one was.
    exported: Option<String>,
}

impl Document for Evidence {
    const KIND: &'static str = "evidence";
}

/// A node that signed an accusation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Accuser {
    /// The node's name.
    node: String,
    /// Its evidence.
    grounds: Vec<String>,
}

pub(super) async fn show(session: &Session, id: u64, export: Option<&Path>) -> Result<Exit, Failure> {
    let answers = session.ask().await;
    let agreement = Agreement::of(&answers);
    let (state, exit) = state(&agreement)?;
    let node = subject(state, id)?;
    let genesis = genesis(session, &answers, state.cluster).await?;
    let statuses = agreement.answers.keys().filter_map(|node| agreement.status_of(*node));
    let evidence: Vec<_> = statuses.flat_map(|status| status.evidence.iter().cloned()).collect();
    let bundle = Bundle::of(state, &genesis, node, &evidence)
        .ok_or_else(|| Failure::Failed(format!("incident {id} has no signed accusations")))?;
    let text = serde_json::to_vec_pretty(&bundle)
        .map_err(|error| Failure::Failed(format!("cannot encode the evidence: {error}")))?;
    let verdict = verify_bundle(&text, Some(&genesis)).map_err(|why| {
        Failure::Failed(format!("the evidence is invalid: {why}. Do not trust the server that sent it"))
    })?;
    if let Some(file) = export {
        std::fs::write(file, &text).map_err(|error| at(file, &error))?;
    }
    let shown = view(verdict, export);
    session.output.document(&shown, |shown| render(shown, session.output.paint))?;
    Ok(exit)
}

pub(super) fn verify(output: &Output, file: &Path, genesis: Option<&Path>) -> Result<Exit, Failure> {
    let own = genesis.map(read).transpose()?;
    let verdict = verify_bundle(&read(file)?, own.as_deref())
        .map_err(|why| Failure::Failed(format!("the evidence in {} is invalid: {why}", file.display())))?;
    output.document(&view(verdict, None), |shown| render(shown, output.paint))?;
    Ok(Exit::Ok)
}

/// The node that an incident is about. Fails unless its peers isolated it.
fn subject(state: &State, id: u64) -> Result<NodeId, Failure> {
    let incident = lookup::incident(state, id)?;
    let IncidentKind::Isolated(node) = incident.matter else {
        return Err(Failure::Usage(format!(
            "incident {id} is not an isolation; `stead cases` lists isolated servers"
        )));
    };
    match state.isolations.get(&node).map(|isolation| &isolation.by) {
        Some(Authority::Peers(_)) => Ok(node),
        Some(Authority::Operator { name, reason }) => Err(Failure::Failed(format!(
            "{} was isolated by the operator {name} ({reason}), so there are no accusations",
            state.name_of(node)
        ))),
        None => {
            Err(Failure::Failed(format!("{} was removed, and its evidence deleted", state.name_of(node))))
        }
    }
}

/// Reads at most one byte more than the size limit of a bundle.
fn read(file: &Path) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    let limit = u64::try_from(BYTES_MAX).unwrap_or(u64::MAX).saturating_add(1);
    let opened = File::open(file).map_err(|error| at(file, &error))?;
    opened.take(limit).read_to_end(&mut bytes).map_err(|error| at(file, &error))?;
    Ok(bytes)
}

fn at(file: &Path, error: &std::io::Error) -> Failure {
    Failure::Usage(format!("{}: {error}", file.display()))
}

fn view(verdict: Verdict, exported: Option<&Path>) -> Evidence {
    let accuser = |(node, grounds)| Accuser { node, grounds };
    Evidence {
        cluster: verdict.cluster,
        node: verdict.subject,
        needed: verdict.needed,
        witnesses: verdict.witnesses.into_iter().map(accuser).collect(),
        reports: verdict.reports,
        missing: verdict.missing,
        unanchored: verdict.unanchored,
        absent: verdict.absent,
        exported: exported.map(|file| file.display().to_string()),
    }
}

fn render(evidence: &Evidence, paint: Paint) -> String {
    let Evidence { node, needed, witnesses, reports, missing, unanchored, absent, cluster, exported } =
        evidence;
    let word = paint.word(tone("ok"), "is valid");
    let mut text = format!(
        "The evidence against {node} {word}: {} servers accuse it, and {needed} are needed.\n\n",
        witnesses.len()
    );
    for accuser in witnesses {
        let _ = writeln!(text, "{} signed: {}", accuser.node, accuser.grounds.join("; "));
    }
    for report in reports {
        let _ = writeln!(text, "{node} signed: {}", terminal_safe(report));
    }
    if *missing > 0 {
        let _ = writeln!(text, "Reports that are referred to, but no longer stored: {missing}.");
    }
    let _ = writeln!(text, "\nSigned for the mesh {cluster}.");
    if !unanchored.is_empty() {
        let _ = writeln!(
            text,
            "Added after the mesh was created, so their keys are not in genesis.bin: {}.",
            unanchored.join(", ")
        );
    }
    if !absent.is_empty() {
        let _ = writeln!(
            text,
            "In genesis.bin {} can vote too, but not in this evidence. If no operator took their vote, more accusations are needed.",
            absent.join(", ")
        );
    }
    if let Some(file) = exported {
        let _ = writeln!(
            text,
            "Written to {file}. Check it on any machine with `stead incidents --verify {file}`."
        );
    }
    text
}
