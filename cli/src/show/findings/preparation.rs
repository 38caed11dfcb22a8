//! What is missing for the failures that three weeks usually bring.

use super::{APPLY, Facts, PlannedAbsence};
use crate::json::Severity::{Advice, Risk, Unchecked};
use crate::json::{Finding, FindingKind as Kind};
use crate::stored_text::drill::has_worked;
use crate::words::day;
use std::collections::BTreeMap;
use stead_proto::id::Name;
use stead_proto::incident::IncidentKind;
use stead_proto::incident_text::IncidentText;
use stead_proto::limits::DAY_MS;
use stead_proto::roster::{OperatorRole, Standing};
use stead_proto::site::{Driver, Site};
use stead_proto::state::State;
use stead_proto::what_if::SimulatedMesh;

const DRILL_AGE_MS_MAX: u64 = 90 * DAY_MS;

pub(super) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let Some(absence) = facts.absence else { return Vec::new() };
    let mut found = services(facts);
    found.extend(servers(facts));
    found.extend(facts.state.site.endpoints.keys().filter_map(|name| failover(facts, absence, name)));
    let site = &facts.state.site;
    found.extend(floating_ips(site));
    // With `[rebuild]`, that says so.
    if !absence.is_started && site.rebuild.is_none() && (site.follows() || !site.databases.is_empty()) {
        let text = "Until an absence has begun, the mesh waits ten minutes for you before some answers to a break-in.";
        let remedy = format!("Run `stead away {} --start` when you leave.", absence.until.typed);
        found.push(Advice.finding(Kind::Isolation, text).remedy(remedy));
    }
    if facts.state.operators.values().filter(|operator| operator.role >= OperatorRole::Caretaker).count() < 2
    {
        let remedy = "Add a second operator: `stead operator add NAME --role caretaker --out DIR`.";
        found.push(Advice.finding(Kind::Operator, "Nobody but you can command the mesh.").remedy(remedy));
    }
    found
}

fn servers(facts: &Facts<'_>) -> Option<Finding> {
    let state = facts.state;
    let up: BTreeMap<_, _> = facts.statuses().map(|(node, status)| (node, status.own.clone())).collect();
    let mut needed = Vec::new();
    for node in up.keys() {
        let mut mesh = SimulatedMesh::of(state, up.clone());
        mesh.lose(&[*node].into());
        let then = mesh.outlook();
        let is_served = then.endpoints.values().all(|endpoint| endpoint.is_some_and(|server| server.ready));
        if !is_served || then.databases.values().any(Option::is_none) {
            needed.push(state.name_of(*node));
        }
    }
    if let Some(first) = needed.first() {
        let drained = state
            .members
            .values()
            .find(|member| member.standing == Standing::Drained && member.role.serves());
        let remedy = match drained {
            Some(member) => format!("Run `stead undrain {}`.", member.name),
            None => format!(
                "Add a server with `stead deploy root@HOST --add --site site.toml`, or a witness with --witness before its name. \
                 `stead what-if --without {first}` shows which."
            ),
        };
        let text = format!("The site would not survive the loss of {}.", needed.join(" or "));
        return Some(Risk.finding(Kind::Servers, text).remedy(remedy).on_all(needed));
    }
    if SimulatedMesh::of(state, up).outlook().isolates {
        return None;
    }
    let remedy = "It needs three voters, and `isolate = true` under [charter]. Add one with `stead deploy --witness root@HOST --add --site site.toml`.";
    Some(
        Advice
            .finding(Kind::Isolation, "A hostile server could not be isolated automatically.")
            .remedy(remedy),
    )
}

/// The last drill or real move shows whether another server can serve. Only a drill clears a failed one, because a move tests neither
/// the pages nor the databases.
fn failover(facts: &Facts<'_>, absence: &PlannedAbsence, name: &Name) -> Option<Finding> {
    let (mut tested_at, mut failed_at) = (None, None);
    for incident in facts.state.incidents.iter() {
        let last_line = incident.lines.last().and_then(|line| line.remark.as_ref());
        let (Some(closed), Some(last_line)) = (incident.closed_unix_ms, last_line) else { continue };
        if incident.matter == IncidentKind::Drill(name.clone()) {
            let has_passed = matches!(last_line, IncidentText::DrillResult { text } if has_worked(text));
            failed_at = if has_passed { None } else { Some(closed) };
            tested_at = tested_at.max(Some(closed));
        } else if incident.matter == IncidentKind::Move(name.clone())
            && matches!(last_line, IncidentText::Serves { .. })
        {
            tested_at = tested_at.max(Some(closed));
        }
    }
    let text = match (failed_at, tested_at) {
        (Some(at), _) => format!("The drill of {name} on {} did not succeed.", day(at)),
        (None, None) => format!("The failover of {name} was never tested."),
        (None, Some(at)) if at.saturating_add(DRILL_AGE_MS_MAX) < absence.now_unix_ms => {
            format!("The failover of {name} was last tested on {}.", day(at))
        }
        (None, Some(at)) if released_at(facts.state, name).is_some_and(|released| at < released) => {
            format!("The failover of {name} was last tested with an earlier release.")
        }
        (None, Some(_)) => return None,
    };
    Some(Risk.finding(Kind::Failover, text).remedy(format!("Run `stead drill {name}`.")).about(name.as_str()))
}

/// With a domain as fallback, a server to which the provider cannot route is no fault: it may be at another provider.
fn floating_ips(site: &Site) -> Vec<Finding> {
    let mut found = Vec::new();
    for (name, spec) in &site.endpoints {
        if matches!(&spec.driver, Driver::FloatingIp(floating) if floating.dns.is_some()) {
            let text = format!(
                "Only a drill shows that the provider moves the floating IP of {name} to each server. If it does not, visitors follow the domain, \
                 which takes minutes."
            );
            let remedy =
                format!("Run `stead drill {name}`, and check that the domain stays at {}.", spec.address);
            found.push(Unchecked.finding(Kind::Failover, text).remedy(remedy).about(name.as_str()));
        }
    }
    found
}

/// The time of the approved release, if nothing but a drill tries it on a standby.
fn released_at(state: &State, endpoint: &Name) -> Option<u64> {
    let is_untried = state.site.is_cold(state.site.endpoints.get(endpoint)?) && !state.site.rehearses();
    let approved = state.releases.kept.iter().find(|kept| Some(kept.release) == state.releases.approved);
    approved.filter(|_| is_untried).map(|kept| kept.unix_ms)
}

fn services(facts: &Facts<'_>) -> Vec<Finding> {
    let (site, mut found) = (&facts.state.site, Vec::new());
    for (name, _) in site.endpoints.iter().filter(|(_, spec)| spec.services.is_empty()) {
        let text =
            format!("Nothing checks the application behind {name}, so its failure would not move the site.");
        let remedy = format!("Add a [service.NAME], and `services` under [endpoint.{name}], {APPLY}.");
        found.push(Risk.finding(Kind::HealthCheck, text).remedy(remedy).about(name.as_str()));
    }
    for (name, _) in
        site.services.iter().filter(|(_, service)| service.restart.is_none() && service.job.is_none())
    {
        let text = format!("stead may not restart the service {name} if it hangs.");
        let remedy = format!("Add `restart` under [service.{name}] {APPLY}.");
        found.push(Advice.finding(Kind::Restart, text).remedy(remedy).about(name.as_str()));
    }
    found
}
