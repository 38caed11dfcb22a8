//! The parts of a report's first screen that come from incidents: what happened, and what it has left to do.

use super::Period;
use super::markdown::ending;
use crate::json::Report;
use crate::view;
use crate::words::{date, day, span};
use std::collections::BTreeMap;
use stead_proto::incident::{Incident, IncidentKind};
use stead_proto::incident_text::IncidentText;
use stead_proto::state::State;

const HIGHLIGHTS_MAX: usize = 5;

/// Lost servers and urgent matters come before others, and those that recur are one line.
pub(super) fn highlights(state: &State, period: Period) -> Vec<String> {
    let mut by_matter: BTreeMap<&IncidentKind, Vec<&Incident>> = BTreeMap::new();
    for incident in during(state, period).filter(|found| found.matter.is_notified()) {
        if !matches!(incident.matter, IncidentKind::Roster | IncidentKind::Trial) {
            by_matter.entry(&incident.matter).or_default().push(incident);
        }
    }
    let mut matters =
        Vec::from_iter(by_matter.into_values().filter_map(|all| Some((*all.last()?, all.len()))));
    matters.sort_by_key(|(last, _)| {
        let changes_servers = matches!(last.matter, IncidentKind::NodeLost(_) | IncidentKind::Rebuild(_));
        std::cmp::Reverse((last.closed_unix_ms.is_none(), changes_servers, last.matter.is_urgent(), last.id))
    });
    matters.truncate(HIGHLIGHTS_MAX);
    matters.sort_by_key(|(last, _)| last.id);
    let line = |(last, count): (&Incident, usize)| {
        let (shown, times) = (
            view::incident(state, last),
            if count > 1 { format!(" ({count} times)") } else { String::new() },
        );
        let minute = date(last.opened_unix_ms);
        format!("{}: {}{times}, {}.", minute.get(..16).unwrap_or_default(), shown.title, ending(&shown))
    };
    matters.into_iter().map(line).collect()
}

/// Visitors may get pages meanwhile, so the downtime need not have it.
pub(super) fn impaired(report: &Report, period: Period) -> Option<String> {
    let mut ms = 0;
    for incident in report.incidents.iter().filter(|it| matches!(it.matter, IncidentKind::DatabaseDown(_))) {
        let (begin, end) =
            (incident.opened_unix_ms.max(period.since), incident.closed_unix_ms.unwrap_or(period.until));
        ms += end.saturating_sub(begin);
    }
    (ms > 0).then(|| format!("A database was down for {}.", span(ms)))
}

pub(super) fn rebuilt(state: &State, period: Period) -> Option<String> {
    let last_remarks = during(state, period).filter_map(|incident| incident.lines.last()?.remark.as_ref());
    match last_remarks.filter(|text| matches!(text, IncidentText::RebuildDone { .. })).count() {
        0 => None,
        1 => Some("1 server was rebuilt.".into()),
        count => Some(format!("{count} servers were rebuilt.")),
    }
}

/// stead deletes no machine, and each one costs money.
pub(super) fn leftovers(state: &State, period: Period) -> impl Iterator<Item = String> {
    during(state, period).filter_map(|incident| {
        let (IncidentKind::Rebuild(old), Some(closed)) = (&incident.matter, incident.closed_unix_ms) else {
            return None;
        };
        let (last, when) = (incident.lines.last()?, day(closed));
        if !matches!(last.remark.as_ref()?, IncidentText::RebuildDone { .. }) {
            return (last.remark != Some(IncidentText::RebuildEnded)).then(|| format!("{when}: {last}."));
        }
        let old = state.member_or_replaced(*old)?;
        let at = old.addresses.first().map(|address| format!(" ({})", address.ip())).unwrap_or_default();
        Some(format!(
            "{} was replaced on {when}. If its old machine{at} still exists, save the backups and uploads that only it has, then delete it at its provider.",
            old.name
        ))
    })
}

fn during(state: &State, period: Period) -> impl Iterator<Item = &Incident> {
    state
        .incidents
        .iter()
        .filter(move |incident| incident.closed_unix_ms.is_none_or(|closed| closed >= period.since))
}
