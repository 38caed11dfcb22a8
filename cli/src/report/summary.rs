//! Builds a report from the agreed state and the nodes' histories. No I/O.

use super::highlights::{highlights, impaired, leftovers, rebuilt};
use super::outages::{outages, unserved_in};
use super::{Period, is_routine};
use crate::agreement::Agreement;
use crate::json::{
    EndpointState, Health, Incident, IsolatedNode, Mesh, Node, NodeCondition, Opinion, Report,
    ReportTimeline, ReportedEndpoint, ReportedNode,
};
use crate::view;
use crate::words::{date, list, span};
use stead_proto::state::State;

/// Builds the report, shortening `period` to the part for which there is data.
pub(crate) fn account(
    agreement: &Agreement<'_>,
    state: &State,
    course: ReportTimeline,
    observers: Vec<String>,
    period: Period,
) -> Report {
    let mesh = view::mesh(agreement);
    let first_seen = course.stretches.first().map(|stretch| stretch.from_unix_ms);
    let first_told = state.incidents.iter().map(|incident| incident.opened_unix_ms).min();
    let known_since = first_seen.into_iter().chain(first_told).min().unwrap_or(period.since);
    let period = Period { since: period.since.max(known_since.min(period.until)), ..period };
    let during = |incident: &Incident| {
        incident.open || incident.closed_unix_ms.is_none_or(|closed| closed >= period.since)
    };
    let mut incidents: Vec<Incident> = view::incidents(state).into_iter().filter(during).collect();
    incidents.sort_by_key(|incident| (incident.opened_unix_ms, incident.id));
    let isolated: Vec<IsolatedNode> = view::cases(agreement, state).isolated;
    let isolated = isolated.into_iter().filter(|one| one.unix_ms >= period.since).collect();
    let endpoints = mesh.endpoints.iter().map(|endpoint| ReportedEndpoint {
        name: endpoint.name.clone(),
        address: endpoint.address.clone(),
        state: endpoint.state,
        holder: endpoint.holder.clone(),
        moves: moves(state, &endpoint.name, period),
        unserved_ms: (!course.stretches.is_empty()).then(|| unserved(&course, &endpoint.name)),
        outages: outages(state, &course, &endpoint.name),
    });
    let mut report = Report {
        cluster: state.cluster.to_string(),
        since_unix_ms: period.since,
        until_unix_ms: period.until,
        health: mesh.health,
        summary: Vec::new(),
        highlights: highlights(state, period),
        to_do: mesh.advice.iter().cloned().chain(leftovers(state, period)).collect(),
        endpoints: endpoints.collect(),
        nodes: mesh.nodes.iter().map(|node| reported(node, &course)).collect(),
        hosts: mesh.hosts.clone(),
        cut_off: isolated,
        incidents,
        observers,
        course,
    };
    report.summary = summary(&report, &mesh, state, period);
    report
}

fn moves(state: &State, endpoint: &str, period: Period) -> usize {
    let of_it = |incident: &&stead_proto::incident::Incident| matches!(&incident.matter, stead_proto::incident::IncidentKind::Move(name) if name.as_str() == endpoint);
    state.incidents.iter().filter(of_it).filter(|incident| incident.opened_unix_ms >= period.since).count()
}

fn unserved(course: &ReportTimeline, endpoint: &str) -> u64 {
    course.stretches.iter().map(|stretch| unserved_in(stretch, endpoint)).sum()
}

fn reported(node: &Node, course: &ReportTimeline) -> ReportedNode {
    let seen = || {
        let of_it = |stretch: &'_ crate::json::TimelineInterval| {
            stretch
                .nodes
                .iter()
                .find(|seen| seen.node == node.name)
                .map(|seen| (stretch.from_unix_ms, seen.clone()))
        };
        course.stretches.iter().filter_map(of_it)
    };
    let out = seen().max_by_key(|(from, seen)| (seen.out, u64::MAX - from)).filter(|(_, seen)| seen.out > 0);
    let inbound = seen()
        .max_by_key(|(from, seen)| (seen.inbound, u64::MAX - from))
        .filter(|(_, seen)| seen.inbound > 0);
    ReportedNode {
        name: node.name.clone(),
        state: state_of(node),
        silent_ms: (!course.stretches.is_empty()).then(|| seen().map(|(_, seen)| seen.silent_ms).sum()),
        out_peak: out.as_ref().map_or(0, |(_, seen)| seen.out),
        out_peak_unix_ms: out.map(|(from, _)| from),
        inbound_peak: inbound.as_ref().map_or(0, |(_, seen)| seen.inbound),
        inbound_peak_unix_ms: inbound.map(|(from, _)| from),
    }
}

fn state_of(node: &Node) -> NodeCondition {
    if node.cut_off.is_some() {
        NodeCondition::Isolated
    } else if node.opinion == Opinion::Silent {
        NodeCondition::Unreachable
    } else if node.drained {
        NodeCondition::Drained
    } else if !node.unwell.is_empty() {
        NodeCondition::Unhealthy
    } else if node.opinion == Opinion::Differs {
        NodeCondition::Disagrees
    } else {
        NodeCondition::Healthy(node.serves.clone())
    }
}

/// The key facts in a few sentences. The first is the headline.
fn summary(report: &Report, mesh: &Mesh, state: &State, period: Period) -> Vec<String> {
    let mut told = vec![now(report, mesh)];
    told.extend(report.endpoints.iter().filter_map(|endpoint| served(endpoint, report, period)));
    told.extend(impaired(report, period));
    told.extend(report.cut_off.iter().map(|one| {
        format!("Server {} was isolated by {} on {}.", one.node, list(&one.by), date(one.unix_ms))
    }));
    told.extend(rebuilt(state, period));
    let events = report.incidents.iter().filter(|one| !is_routine(&one.matter)).count();
    let open = report.incidents.iter().filter(|one| one.open && !is_routine(&one.matter)).count();
    told.push(match (events, open) {
        (0, _) => "There were no notable incidents.".into(),
        (1, 0) => "There was 1 notable incident; it is closed.".into(),
        (1, _) => "There was 1 notable incident; it is still open.".into(),
        (all, 1) => format!("There were {all} notable incidents; 1 is still open."),
        (all, 0) => format!("There were {all} notable incidents; all are closed."),
        (all, open) => format!("There were {all} notable incidents; {open} are still open."),
    });
    told.push(match report.to_do.len() {
        0 => "No action is needed.".into(),
        1 => "1 item needs your attention.".into(),
        n => format!("{n} items need your attention."),
    });
    told
}

fn now(report: &Report, mesh: &Mesh) -> String {
    if mesh.health == Health::NoQuorum {
        return "The mesh has no quorum: the site may still be served, but nothing can be changed.".into();
    }
    let bad: Vec<&ReportedEndpoint> =
        report.endpoints.iter().filter(|one| one.state != EndpointState::Served).collect();
    match bad.as_slice() {
        [] if report.endpoints.is_empty() => "The mesh is running, but no endpoint is configured yet.".into(),
        [] => {
            let told: Vec<String> = report
                .endpoints
                .iter()
                .map(|one| {
                    format!("{} is served by {}", one.name, one.holder.as_deref().unwrap_or("no server"))
                })
                .collect();
            format!("The site is up: {}.", told.join(", "))
        }
        bad => {
            let told: Vec<String> = bad
                .iter()
                .map(|one| match one.state {
                    EndpointState::HoldingPage => format!("visitors of {} see the holding page", one.name),
                    EndpointState::Contested => format!("several servers claim to serve {}", one.name),
                    EndpointState::Unsure => format!("it is unclear which server serves {}", one.name),
                    EndpointState::Vacant | EndpointState::Served => format!("{} is not served", one.name),
                })
                .collect();
            format!("The site has a problem: {}.", told.join(", "))
        }
    }
}

/// One sentence on an endpoint's availability; `None` without history.
fn served(endpoint: &ReportedEndpoint, report: &Report, period: Period) -> Option<String> {
    let unserved_ms = endpoint.unserved_ms?;
    let seen_ms: u64 = report.course.stretches.iter().map(|stretch| stretch.seen_ms).sum();
    let name = &endpoint.name;
    let told = match (unserved_ms, endpoint.outages.len()) {
        (0, _) => format!("{name} had no outage in {} of monitoring", span(seen_ms)),
        (ms, n) => {
            let times = if n == 1 { String::new() } else { format!(" in at least {n} outages") };
            let (share, seen) = (percent(ms, seen_ms), span(seen_ms));
            format!("{name} was down for {}{times} ({share} of {seen})", span(ms))
        }
    };
    let unseen_ms = period.ms().saturating_sub(seen_ms);
    let unseen = unseen_ms > (period.ms() / 50).max(2 * report.course.span_ms);
    let unseen =
        if unseen { format!("; there is no data for the other {}", span(unseen_ms)) } else { String::new() };
    Some(format!("{told}{unseen}."))
}

/// Formats a percentage with enough digits to distinguish it from zero.
fn percent(part: u64, whole: u64) -> String {
    // In millionths of a percent.
    let parts = part.saturating_mul(100_000_000) / whole.max(1);
    match parts {
        0 => "less than 0.000001 %".into(),
        parts => {
            let text = format!("{}.{:06}", parts / 1_000_000, parts % 1_000_000);
            let digits = text.find(|c: char| c.is_ascii_digit() && c != '0').unwrap_or(0);
            // Two significant digits, and at least one decimal.
            let end = (digits + 2).max(text.find('.').unwrap_or(0) + 2).min(text.len());
            format!("{} %", &text[..end])
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentages_have_two_significant_digits() {
        let told = [(1, 2), (1, 1_000), (380, 1_814_400_000), (1, u64::MAX), (0, 0)];
        let told: Vec<String> = told.into_iter().map(|(part, whole)| percent(part, whole)).collect();
        assert_eq!(told, ["50.0 %", "0.10 %", "0.000020 %", "less than 0.000001 %", "less than 0.000001 %"]);
    }
}
