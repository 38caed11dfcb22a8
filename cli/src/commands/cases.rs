//! `stead cases`: accusations and isolations.

use super::shared::session::{Session, state};
use crate::agreement::Agreement;
use crate::exit::{Exit, Failure};
use crate::json::{Accusation, Accused, Cases, Fence, IsolatedNode, Sanction};
use crate::render::{Paint, tone};
use crate::view;
use crate::words::{ago, list, now_unix_ms, span};
use clap::Args;
use std::fmt::Write;

/// Show accusations against servers, and which servers are isolated
#[derive(Debug, Args)]
#[command(after_long_help = "\
The mesh isolates a server when more than half of the voters accuse it, each with its own evidence, and part of the evidence is
signed by the accused server itself. Without such a signature the server only loses its endpoints and cannot be leader, as long as
another server can take over. An accusation that no other server confirms expires after a minute.

Examples:
  stead cases
  stead cases --json | jq -r '.isolated[] | [.node, .by[]] | @tsv'")]
pub(super) struct CasesArgs;

pub(super) async fn run(session: &Session) -> Result<Exit, Failure> {
    let answers = session.ask().await;
    let agreement = Agreement::of(&answers);
    let (state, exit) = state(&agreement)?;
    let cases = view::cases(&agreement, state);
    let paint = session.output.paint;
    session.output.document(&cases, |cases| render(cases, paint, now_unix_ms()))?;
    Ok(exit)
}

fn render(cases: &Cases, paint: Paint, now_unix_ms: u64) -> String {
    let mut text = String::new();
    for isolated in &cases.isolated {
        text.push_str(&render_isolation(isolated, paint, now_unix_ms));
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

fn render_isolation(isolated: &IsolatedNode, paint: Paint, now_unix_ms: u64) -> String {
    let IsolatedNode { node, by, reason, unix_ms, incident, .. } = isolated;
    let word = paint.word(tone("cut off"), "isolated");
    let mut text =
        format!("{node}: {word} {} (incident {incident}), by {}\n", ago(*unix_ms, now_unix_ms), list(by));
    if let Some(reason) = reason {
        let _ = writeln!(text, "  reason: {reason}");
    }
    isolated.testimonies.iter().for_each(|said| text.push_str(&render_accusation(said, now_unix_ms)));
    if let Some(Fence { by, attempt, state, why, .. }) = &isolated.fence {
        let why = why.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
        let _ = writeln!(text, "  fence: {state}, by {by} (attempt {attempt}){why}");
    }
    let _ = writeln!(text, "  To do: {}", crate::findings::after_isolation(node));
    text
}

fn open(accused: &Accused, needed: usize, paint: Paint, now_unix_ms: u64) -> String {
    let Accused { node, open_ms, demoted, testimonies: accusations } = accused;
    let isolates = accusations.iter().filter(|said| said.sanction == Sanction::Isolate).count();
    let word = paint.word(tone("accused"), "accused");
    let mut text = format!(
        "{node}: {word} for {}; {isolates} of {needed} accusations needed to isolate it\n",
        span(*open_ms)
    );
    if *demoted {
        text.push_str("  For now it may neither lead nor serve, if another server can.\n");
    }
    accusations.iter().for_each(|said| text.push_str(&render_accusation(said, now_unix_ms)));
    text
}

fn render_accusation(said: &Accusation, now_unix_ms: u64) -> String {
    format!("  {} accuses it ({}): {}\n", said.by, ago(said.unix_ms, now_unix_ms), said.evidence.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agreement::Answers;
    use crate::sample;

    fn rendered(answers: &Answers) -> String {
        let agreement = Agreement::of(answers);
        let found = view::cases(&agreement, agreement.state().unwrap());
        render(&found, Paint::Plain, sample::NOW_UNIX_MS)
    }

    #[test]
    fn cases_of_who_was_cut_off_and_who_is_accused() {
        insta::assert_snapshot!(rendered(&sample::cut_off()));
    }

    #[test]
    fn cases_when_there_are_none() {
        insta::assert_snapshot!(rendered(&sample::healthy()), @"No server is accused or isolated.");
    }
}
