//! The explanation of an endpoint's holder and successors as text.

use super::mesh::advice;
use super::paint::{Paint, tone};
use super::table::Table;
use crate::json::{Endpoint, Incident, Why};
use crate::words::{ago, date, span};
use std::fmt::Write;

pub(crate) fn why(why: &Why, paint: Paint, now_unix_ms: u64) -> String {
    let mut text = headline(why, paint, now_unix_ms);
    text.push_str(&moves(why.moves.first(), now_unix_ms));
    text.push_str("\nServers that could take over, in order:\n");
    let mut table = Table::new(["server", "verdict", "reason"]);
    for candidate in &why.candidates {
        table.row([candidate.node.clone(), candidate.verdict.to_string(), candidate.reasons.join("; ")]);
    }
    text.push_str(&table.render(paint));
    text.push_str("\nPromises of the voters:\n");
    let mut table = Table::new(["voter", "promised to", "epoch"]);
    for promise in &why.promises {
        let to = match (&promise.to, promise.known) {
            (Some(to), _) => to.clone(),
            (None, true) => "none".into(),
            (None, false) => "does not answer".into(),
        };
        table.row([promise.voter.clone(), to, promise.epoch.clone().unwrap_or_default()]);
    }
    text.push_str(&table.render(paint));
    text.push_str(&advice(&why.advice));
    text
}

fn headline(why: &Why, paint: Paint, now_unix_ms: u64) -> String {
    let endpoint = &why.endpoint;
    let word = endpoint.state.as_str().replace('-', " ");
    let mut text =
        format!("endpoint {} ({}): {}", endpoint.name, endpoint.address, paint.word(tone(&word), &word));
    match &endpoint.holder {
        Some(holder) => drop(write!(text, "; {holder} serves it")),
        None => text.push_str("; no server serves it"),
    }
    if let Some(since) = why.since_unix_ms {
        let _ = write!(text, " since {} ({})", date(since), ago(since, now_unix_ms));
    }
    text.push_str(".\n");
    if let (Some(epoch), Some(plan)) = (&endpoint.epoch, why.plan_index) {
        let _ = writeln!(
            text,
            "Epoch {epoch}; order of takeover (entry {plan}): {}. {} of {} voters confirm it.",
            endpoint.plan.join(", then "),
            endpoint.promises,
            endpoint.voters
        );
    }
    text.extend(routing(endpoint, now_unix_ms));
    text
}

/// How a DNS service or a provider routes visitors to the holder.
fn routing(endpoint: &Endpoint, now_unix_ms: u64) -> Option<String> {
    let (routing, holder, place) = (endpoint.routing.as_ref()?, endpoint.holder.as_ref()?, &endpoint.address);
    let (Some(since), Some(took_ms)) = (routing.since_unix_ms, routing.took_ms) else {
        let reason = routing.reason.as_deref().unwrap_or("the change is requested");
        return Some(format!("Not all visitors of {place} reach {holder} yet: {reason}.\n"));
    };
    let mut text =
        format!("New visitors reach {holder} since {} ({} after the takeover)", date(since), span(took_ms));
    if let Some(until) = routing.old_until_unix_ms.filter(|until| *until > now_unix_ms) {
        let _ = write!(text, "; resolvers may return the former server until {}", date(until));
    }
    Some(text + ".\n")
}

fn moves(last: Option<&Incident>, now_unix_ms: u64) -> String {
    let Some(last) = last else {
        return "No move is recorded. Moves by `stead drain` or an upgrade may leave no incident.\n".into();
    };
    let mut text = format!("\nLast move (incident {}):\n", last.id);
    for line in &last.lines {
        let _ = writeln!(text, "  {}  ({})", line.text, ago(line.unix_ms, now_unix_ms));
    }
    text
}
