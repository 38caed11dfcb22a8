//! `stead cases`: accusations and isolations.

use super::paint::{Paint, tone};
use crate::json::{Accused, Cases, CutOff, Evidence, Fence, Testimony};
use crate::words::{ago, harmless, list, span};
use std::fmt::Write;

/// `stead cases`.
pub(crate) fn cases(cases: &Cases, paint: Paint, now_unix_ms: u64) -> String {
    let mut text = String::new();
    for isolated in &cases.isolated {
        text.push_str(&cut_off(isolated, paint, now_unix_ms));
    }
    for accused in &cases.open {
        text.push_str(&open(accused, cases.needed, paint, now_unix_ms));
    }
    if text.is_empty() {
        text.push_str("No server is accused or isolated.\n");
    }
    if !cases.without_operator {
        text.push_str("\nThe site file leaves isolations to you: `stead isolate NODE --reason TEXT`.\n");
    }
    text
}

fn cut_off(isolated: &CutOff, paint: Paint, now_unix_ms: u64) -> String {
    let CutOff { node, by, reason, unix_ms, incident, .. } = isolated;
    let word = paint.word(tone("cut off"), "isolated");
    let mut text =
        format!("{node}: {word} {} (incident {incident}), by {}\n", ago(*unix_ms, now_unix_ms), list(by));
    if let Some(reason) = reason {
        let _ = writeln!(text, "  reason: {reason}");
    }
    isolated.testimonies.iter().for_each(|said| text.push_str(&testimony(said, now_unix_ms)));
    if let Some(Fence { by, attempt, state, why, .. }) = &isolated.fence {
        let why = why.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
        let _ = writeln!(text, "  fence: {state}, by {by} (attempt {attempt}){why}");
    }
    let _ = writeln!(
        text,
        "  To do: check that server. Reinstall it, then add it again: `stead readmit {node}=ADDRESS --out DIR`."
    );
    text
}

fn open(accused: &Accused, needed: usize, paint: Paint, now_unix_ms: u64) -> String {
    let Accused { node, open_ms, demoted, testimonies } = accused;
    let isolates = testimonies.iter().filter(|said| said.sanction == "isolate").count();
    let word = paint.word(tone("accused"), "accused");
    let mut text = format!(
        "{node}: {word} for {}; {isolates} of {needed} accusations needed to isolate it\n",
        span(*open_ms)
    );
    if *demoted {
        text.push_str("  For now it may neither lead nor serve, if another server can.\n");
    }
    testimonies.iter().for_each(|said| text.push_str(&testimony(said, now_unix_ms)));
    text
}

fn testimony(said: &Testimony, now_unix_ms: u64) -> String {
    format!("  {} accuses it ({}): {}\n", said.by, ago(said.unix_ms, now_unix_ms), said.grounds.join("; "))
}

/// `stead incidents ID --evidence` and `--verify`.
pub(crate) fn evidence(evidence: &Evidence, paint: Paint) -> String {
    let Evidence { node, needed, witnesses, reports, missing, unanchored, absent, cluster, exported } =
        evidence;
    let word = paint.word(tone("ok"), "is valid");
    let mut text = format!(
        "The evidence against {node} {word}: {} servers accuse it, and {needed} are needed.\n\n",
        witnesses.len()
    );
    for witness in witnesses {
        let _ = writeln!(text, "{} signed: {}", witness.node, witness.grounds.join("; "));
    }
    for report in reports {
        let _ = writeln!(text, "{node} signed: {}", harmless(report));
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
