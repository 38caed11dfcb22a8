//! What is wrong now, and what is missing for the failures that three weeks usually bring.

use super::facts::{APPLY, Facts, Finding};
use crate::commands::drill::has_worked;
use crate::features::{absence, access, backup, fence, firewall, jobs, notify, pages, rebuild, release};
use crate::view;
use crate::words::day;
use std::collections::BTreeMap;
use stead_proto::id::Name;
use stead_proto::incident::{Incident, IncidentKind};
use stead_proto::incident_text::IncidentText;
use stead_proto::limits::DAY_MS;
use stead_proto::roster::{OperatorRole, Standing};
use stead_proto::site::EndpointSpec;
use stead_proto::what_if::SimulatedMesh;

const DRILL_AGE_MS_MAX: u64 = 90 * DAY_MS;

pub(super) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let checks = [
        current,
        pages::away::findings,
        release::away::findings,
        servers,
        failover,
        absence::away::findings,
        backup::away::findings,
        services,
        jobs::away::findings,
        tunnels,
        access::away::findings,
        firewall::away::findings,
        operators,
        notify::away::findings,
        fence::away::findings,
        tokens,
        rebuild::away::findings,
    ];
    checks.iter().flat_map(|check| check(facts)).collect()
}

fn tokens(facts: &Facts<'_>) -> Vec<Finding> {
    let advice = view::tokens::advice(facts.agreement).into_iter();
    advice.map(|(risk, fix)| Finding::advice("tokens", risk, fix)).collect()
}

fn current(facts: &Facts<'_>) -> Vec<Finding> {
    let mesh = view::mesh(facts.agreement);
    let (_, mut problems) = view::advice::problems(&mesh, facts.agreement);
    if view::unfinished::is_being_protected(facts.state) {
        problems.push("`stead protect` has not finished. Run it again.".into());
    }
    problems
        .iter()
        .map(|text| Finding::blocking("status", text, "See `stead status`.").due(facts.now_unix_ms))
        .collect()
}

fn servers(facts: &Facts<'_>) -> Vec<Finding> {
    let Facts { state, .. } = facts;
    let up: BTreeMap<_, _> = facts.statuses().map(|(node, status)| (node, status.own.clone())).collect();
    let is_needed = |node: &&_| {
        let mut mesh = SimulatedMesh::of(state, up.clone());
        mesh.lose(&[**node].into());
        let then = mesh.outlook();
        !then.endpoints.values().all(|endpoint| endpoint.is_some_and(|server| server.ready))
            || then.databases.values().any(Option::is_none)
    };
    let needed = Vec::from_iter(up.keys().filter(is_needed).map(|node| state.name_of(*node)));
    let drained =
        state.members.values().find(|member| member.standing == Standing::Drained && member.role.serves());
    let fix = |first: &String| match drained {
        Some(member) => format!("Run `stead undrain {}`.", member.name),
        None => format!(
            "Add a server with `stead deploy root@HOST --add --site site.toml`, or a witness with --witness before its name. \
             `stead what-if --without {first}` shows which."
        ),
    };
    if let Some(first) = needed.first() {
        let text = format!("The site would not survive the loss of {}.", needed.join(" or "));
        return vec![Finding::blocking("servers", text, fix(first))];
    }
    let isolates = SimulatedMesh::of(state, up).outlook().isolates;
    let text = "A hostile server could not be isolated automatically.";
    let fix = "It needs three voters, and `isolate = true` under [charter]. Add one with `stead deploy --witness root@HOST --add --site site.toml`.";
    Vec::from_iter((!isolates).then(|| Finding::advice("isolation", text, fix)))
}

/// The last drill or real move shows whether another server can serve. Only a drill clears a failed one, because a move tests neither
/// the pages nor the databases.
fn failover(facts: &Facts<'_>) -> Vec<Finding> {
    let drilled = |name: &Name, incident: &Incident| match (
        &incident.matter,
        incident.lines.last()?.remark.as_ref()?,
    ) {
        (IncidentKind::Drill(of), IncidentText::DrillResult { text }) if of == name => {
            Some((incident.closed_unix_ms?, has_worked(text)))
        }
        (IncidentKind::Drill(of), _) if of == name => Some((incident.closed_unix_ms?, false)),
        _ => None,
    };
    let moved = |name: &Name, incident: &Incident| match (&incident.matter, &incident.lines.last()?.remark) {
        (IncidentKind::Move(of), Some(IncidentText::Serves { .. })) if of == name => incident.closed_unix_ms,
        _ => None,
    };
    let finding = |name: &Name| {
        let incidents = || facts.state.incidents.iter();
        let drills = incidents().filter_map(|incident| Some((incident.id, drilled(name, incident)?)));
        let drill = drills.max().map(|(_, result)| result);
        let tested = incidents().filter_map(|incident| moved(name, incident)).chain(drill.map(|(at, _)| at));
        let text = match (drill, tested.max()) {
            (Some((at, false)), _) => format!("The drill of {name} on {} did not succeed.", day(at)),
            (_, None) => format!("The failover of {name} was never tested."),
            (_, Some(at)) if at.saturating_add(DRILL_AGE_MS_MAX) < facts.now_unix_ms => {
                format!("The failover of {name} was last tested on {}.", day(at))
            }
            (_, Some(_)) => return None,
        };
        Some(Finding::blocking("failover", text, format!("Run `stead drill {name}`.")))
    };
    facts.state.site.endpoints.keys().filter_map(finding).collect()
}

fn services(facts: &Facts<'_>) -> Vec<Finding> {
    let site = &facts.state.site;
    let unchecked = site.endpoints.iter().filter(|(_, spec)| spec.services.is_empty()).map(|(name, _)| {
        let text =
            format!("Nothing checks the application behind {name}, so its failure would not move the site.");
        Finding::blocking(
            "health-check",
            text,
            format!("Add a [service.NAME], and `services` under [endpoint.{name}], {APPLY}."),
        )
    });
    let unrestarted =
        site.services.iter().filter(|(_, service)| service.restart.is_none() && service.job.is_none()).map(
            |(name, _)| {
                let text = format!("stead may not restart the service {name} if it hangs.");
                Finding::advice("restart", text, format!("Add `restart` under [service.{name}] {APPLY}."))
            },
        );
    unchecked.chain(unrestarted).collect()
}

/// The servers fetch pages from each other, so neither that nor a drill passes through the tunnel.
fn tunnels(facts: &Facts<'_>) -> Vec<Finding> {
    let site = &facts.state.site;
    let finding = |(name, spec): (&Name, &EndpointSpec)| {
        let connector = spec.connector()?;
        let text = format!(
            "The tunnel of {name} was not checked: stead cannot tell whether visitors arrive through it."
        );
        let fix = format!(
            "Let an outside monitor fetch the site, and give [service.{connector}] a `check` that fails while it is not connected."
        );
        Some(Finding::advice("tunnel", text, fix))
    };
    site.endpoints.iter().filter_map(finding).collect()
}

fn operators(facts: &Facts<'_>) -> Vec<Finding> {
    if facts.state.operators.values().filter(|operator| operator.role >= OperatorRole::Caretaker).count() >= 2
    {
        return Vec::new();
    }
    let fix = "Add a second operator: `stead operator add NAME --role caretaker --out DIR`.";
    vec![Finding::advice("operator", "Nobody but you can command the mesh.", fix)]
}
