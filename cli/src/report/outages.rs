//! The outages of a report, each with its cause.

use crate::json::{Outage, Report, ReportTimeline, TimelineInterval};
use crate::words::{date, span, terminal_safe};
use std::cmp::Reverse;
use stead_proto::incident::{Incident, IncidentKind};
use stead_proto::incident_text::IncidentText;
use stead_proto::state::State;

/// An incident opens some seconds after its problem, and a holder stops serving some seconds after an order.
const NEAR_MS: u64 = 15_000;
/// A failure of the holder that opens an incident lasts longer. Beside a shorter outage, that of a standby is chance.
const FAILURE_MS_MIN: u64 = 1_000;
const LISTED_MAX: usize = 10;

/// How long the endpoint was not served in the interval, in milliseconds.
pub(super) fn unserved_in(stretch: &TimelineInterval, endpoint: &str) -> u64 {
    stretch.unserved.iter().filter(|one| one.endpoint == endpoint).map(|one| one.ms).sum()
}

/// Merges consecutive intervals into one outage. The history has only sums, so this may merge separate outages.
pub(super) fn outages(state: &State, course: &ReportTimeline, endpoint: &str) -> Vec<Outage> {
    let mut outages: Vec<Outage> = Vec::new();
    for stretch in &course.stretches {
        let unserved_ms = unserved_in(stretch, endpoint);
        if unserved_ms == 0 {
            continue;
        }
        let (from_unix_ms, to_unix_ms) = (stretch.from_unix_ms, stretch.from_unix_ms + course.span_ms);
        match outages.last_mut().filter(|last| last.to_unix_ms == from_unix_ms) {
            Some(last) => {
                last.to_unix_ms = to_unix_ms;
                last.unserved_ms += unserved_ms;
            }
            None => outages.push(Outage { from_unix_ms, to_unix_ms, unserved_ms, cause: None }),
        }
    }
    for outage in &mut outages {
        outage.cause = cause(state, course, outage);
    }
    outages
}

/// One line for each of the longest.
pub(super) fn longest_first(report: &Report) -> Vec<String> {
    let mut all = Vec::new();
    for endpoint in &report.endpoints {
        all.extend(endpoint.outages.iter().map(|outage| (&endpoint.name, outage)));
    }
    all.sort_by_key(|(_, outage)| Reverse(outage.unserved_ms));
    let mut lines = Vec::new();
    for (endpoint, Outage { from_unix_ms, unserved_ms, cause, .. }) in all.iter().take(LISTED_MAX) {
        let cause = cause.as_deref().unwrap_or("no incident tells why");
        lines.push(format!("{}, {endpoint}, after {}: {cause}.", span(*unserved_ms), date(*from_unix_ms)));
    }
    if all.len() > LISTED_MAX {
        let rest_ms = all.iter().skip(LISTED_MAX).map(|(_, outage)| outage.unserved_ms).sum();
        lines.push(format!("{} in {} shorter ones.", span(rest_ms), all.len() - LISTED_MAX));
    }
    lines
}

fn cause(state: &State, course: &ReportTimeline, outage: &Outage) -> Option<String> {
    let times = outage.from_unix_ms..outage.to_unix_ms;
    let mut during = course.stretches.iter().filter(|stretch| times.contains(&stretch.from_unix_ms));
    if during.any(|stretch| lacks_majority(state, stretch)) {
        return Some("no majority of the servers was running and connected".into());
    }
    let near = outage.from_unix_ms.saturating_sub(NEAR_MS)..outage.to_unix_ms.saturating_add(NEAR_MS);
    let mut causes = Vec::new();
    for incident in state.incidents.iter() {
        // The last lines of a drill tell of its way back.
        let lines = if matches!(incident.matter, IncidentKind::Drill(_)) { incident.lines.len() } else { 1 };
        if incident.lines.iter().take(lines).any(|line| near.contains(&line.unix_ms)) {
            causes.extend(as_cause(state, incident));
        }
    }
    if outage.unserved_ms < FAILURE_MS_MIN {
        causes.retain(|(rank, _)| *rank != Rank::Failure);
    }
    causes.into_iter().min().map(|(_, text)| terminal_safe(&text))
}

fn lacks_majority(state: &State, stretch: &TimelineInterval) -> bool {
    let is_voter =
        |name: &str| state.member_named(name).is_some_and(|it| state.config.voters.contains(&it.id));
    let silent =
        stretch.nodes.iter().filter(|it| is_voter(&it.node) && it.silent_ms > stretch.seen_ms / 2).count();
    // An interval has no nodes if an agent has filled it in after its start.
    stretch.nodes.is_empty() || state.config.voters.len().saturating_sub(silent) < state.config.majority()
}

/// Those that explain more come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    LostServer,
    Drill,
    Move,
    Failure,
    Symptom,
}

fn as_cause(state: &State, incident: &Incident) -> Option<(Rank, String)> {
    let (kind, first) = (&incident.matter, incident.lines.first()?);
    let title = format!("{} (incident {})", state.title_of(kind), incident.id);
    if let Some(IncidentText::Moved { cause, .. }) = &first.remark {
        return Some((Rank::Move, format!("{title}: {cause}")));
    }
    if matches!(kind, IncidentKind::NodeLost(_) | IncidentKind::Isolated(_)) {
        Some((Rank::LostServer, title))
    } else if matches!(kind, IncidentKind::Drill(_)) {
        Some((Rank::Drill, title))
    } else if matches!(kind, IncidentKind::Move(_)) {
        Some((Rank::Move, format!("{title}: {first}")))
    } else if matches!(kind, IncidentKind::ServiceDown(..) | IncidentKind::NodeUnwell(_)) {
        Some((Rank::Failure, format!("{title}: {first}")))
    } else if kind.is_outage() {
        Some((Rank::Symptom, title))
    } else {
        None
    }
}
