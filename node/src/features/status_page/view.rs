//! What visitors may know about the site.
//!
//! **Invariant.** A [`View`] has no text from the mesh: no server, address, cause, or number of servers. It lists only what
//! visitors could have noticed.

use sha2::{Digest as _, Sha256};
use stead_proto::admin::Status;
use stead_proto::incident::{Incident, IncidentKind};
use stead_proto::incident_text::IncidentText;
use stead_proto::inventory::serves;
use stead_proto::limits::DAY_MS;
use stead_proto::report::Report;

pub(super) const DAYS_SHOWN: u64 = 90;
const EVENTS_MAX: usize = 50;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct View {
    /// Stable, and says nothing about the mesh.
    pub(super) id: [u8; 16],
    pub(super) condition: Condition,
    /// The newest first.
    pub(super) events: Vec<Event>,
    /// When the site last changed, for a feed without entries.
    pub(super) changed_unix_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    Working,
    Impaired,
    Down,
    /// This node has lost the others.
    Unknown,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Event {
    pub(super) id: [u8; 16],
    pub(super) impact: Impact,
    pub(super) from_unix_ms: u64,
    pub(super) until_unix_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Impact {
    Interrupted,
    Unavailable,
    /// For some visitors, or for some of their requests.
    Partial,
}

impl View {
    pub(super) fn of(status: &Status) -> Self {
        let state = &status.state;
        let id = |number: u64| {
            let hash = Sha256::new().chain_update(b"stead status page").chain_update(state.cluster.0);
            *hash.chain_update(number.to_le_bytes()).finalize().first_chunk().expect("SHA-256 has 32 bytes")
        };
        let since = status.own.unix_ms.saturating_sub(DAYS_SHOWN * DAY_MS);
        let recent = state
            .incidents
            .iter()
            .rev()
            .filter(|incident| incident.closed_unix_ms.is_none_or(|at| at >= since));
        let event = |incident: &Incident| {
            Some(Event {
                id: id(incident.id),
                impact: impact(incident)?,
                from_unix_ms: incident.opened_unix_ms,
                until_unix_ms: incident.closed_unix_ms,
            })
        };
        let events: Vec<Event> = recent.filter_map(event).take(EVENTS_MAX).collect();
        let changed_unix_ms = state.site_history.last().map_or(0, |version| version.unix_ms);
        Self { id: id(0), condition: condition(status, &events), events, changed_unix_ms }
    }
}

fn condition(status: &Status, events: &[Event]) -> Condition {
    let reports = status.fresh_reports();
    // The main page must fail for longer than a restart takes.
    let is_down = |report: &Report, name| {
        report.has_bad_pages(name) && report.pages.get(name).is_some_and(|seen| seen.down_ms().is_some())
    };
    let endpoints = &status.state.site.endpoints;
    let served = endpoints.iter().filter(|(name, spec)| {
        reports.iter().any(|report| report.holds(name) && serves(report, spec) && !is_down(report, *name))
    });
    let is_impaired =
        events.iter().any(|event| event.until_unix_ms.is_none() && event.impact == Impact::Partial);
    match served.count() {
        all if all == endpoints.len() && !is_impaired => Condition::Working,
        0 if status.leader_fresh => Condition::Down,
        0 => Condition::Unknown,
        _ => Condition::Impaired,
    }
}

fn impact(incident: &Incident) -> Option<Impact> {
    let has = |is_it: fn(&IncidentText) -> bool| {
        incident.lines.iter().filter_map(|line| line.remark.as_ref()).any(is_it)
    };
    if matches!(incident.matter, IncidentKind::Vacant(_) | IncidentKind::ErrorPage(_)) {
        Some(Impact::Unavailable)
    } else if matches!(incident.matter, IncidentKind::DatabaseDown(_) | IncidentKind::Pages(_))
        || has(|text| matches!(text, IncidentText::RoutingFailed { .. }))
    {
        Some(Impact::Partial)
    } else {
        has(|text| matches!(text, IncidentText::Moved { .. })).then_some(Impact::Interrupted)
    }
}
