//! What is wrong now, and what is missing for the failures that three weeks usually bring.

use super::{Facts, Finding};
use crate::commands::drill::has_worked;
use crate::commands::shared::inspections::exposed;
use crate::view;
use crate::words::{day, list};
use std::collections::BTreeMap;
use stead_proto::id::Name;
use stead_proto::incident::{Incident, IncidentKind};
use stead_proto::incident_text::IncidentText;
use stead_proto::limits::DAY_MS;
use stead_proto::roster::{OperatorRole, Standing};
use stead_proto::what_if::SimulatedMesh;

const DRILL_AGE_MS_MAX: u64 = 90 * DAY_MS;
/// The slowest schedule proves a backup once a week.
const PROOF_AGE_MS_MAX: u64 = 8 * DAY_MS;
const APPLY: &str = "to site.toml, then run `stead apply site.toml`";

pub(super) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let checks = [current, servers, failover, backups, services, ports, people, automation];
    checks.iter().flat_map(|check| check(facts)).collect()
}

fn current(facts: &Facts<'_>) -> Vec<Finding> {
    let mesh = view::mesh(facts.agreement);
    let (_, problems) = view::advice::problems(&mesh, facts.agreement);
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
        !then.endpoints.values().all(|it| it.is_some_and(|server| server.ready))
            || then.databases.values().any(Option::is_none)
    };
    let needed = Vec::from_iter(up.keys().filter(is_needed).map(|node| state.name_of(*node)));
    let drained =
        state.members.values().find(|member| member.standing == Standing::Drained && member.role.serves());
    let fix = |first: &String| match drained {
        Some(member) => format!("Run `stead undrain {}`.", member.name),
        None => format!(
            "Add a server or a witness with `stead invite NAME`; `stead what-if --without {first}` shows which."
        ),
    };
    if let Some(first) = needed.first() {
        let text = format!("The site would not survive the loss of {}.", needed.join(" or "));
        return vec![Finding::blocking("servers", text, fix(first))];
    }
    let isolates = SimulatedMesh::of(state, up).outlook().isolates;
    let text = "A hostile server could not be isolated automatically.";
    let fix = "It needs three voters, and `isolate = true` under [charter]. Add one with `stead invite NAME --role witness`.";
    Vec::from_iter((!isolates).then(|| Finding::advice("isolation", text, fix)))
}

/// The last drill or real move shows whether another server can serve.
fn failover(facts: &Facts<'_>) -> Vec<Finding> {
    let result = |name: &Name, incident: &Incident| {
        let (at, last) = (incident.closed_unix_ms?, incident.lines.last()?.remark.as_ref()?);
        match (&incident.matter, last) {
            (IncidentKind::Drill(of), IncidentText::DrillResult { text }) if of == name => {
                Some((at, has_worked(text)))
            }
            (IncidentKind::Move(of), IncidentText::Serves { .. }) if of == name => Some((at, true)),
            _ => None,
        }
    };
    let finding = |name: &Name| {
        let text = match facts.state.incidents.iter().filter_map(|it| result(name, it)).max() {
            None => format!("The failover of {name} was never tested."),
            Some((at, false)) => format!("The drill of {name} on {} did not succeed.", day(at)),
            Some((at, true)) if at.saturating_add(DRILL_AGE_MS_MAX) < facts.now_unix_ms => {
                format!("The failover of {name} was last tested on {}.", day(at))
            }
            Some((_, true)) => return None,
        };
        Some(Finding::blocking("failover", text, format!("Run `stead drill {name}`.")))
    };
    facts.state.site.endpoints.keys().filter_map(finding).collect()
}

fn backups(facts: &Facts<'_>) -> Vec<Finding> {
    let site = &facts.state.site;
    let data = site.databases.keys().chain(site.files.keys());
    let missing = data.filter(|name| site.backups.values().all(|spec| spec.of != **name)).map(|name| {
        let text = format!("{name} has no backup. Its copies do not help against a deletion or an intruder.");
        Finding::blocking("backup", text, format!("Add [backup.{name}] {APPLY}."))
    });
    let unproven = site.backups.keys().filter_map(|name| {
        let reports = facts.statuses().map(|(_, status)| status);
        let text = match reports.filter_map(|status| status.own.backups.get(name)?.proven_unix_ms).max() {
            None => format!("The backup {name} was never restored."),
            Some(at) if at.saturating_add(PROOF_AGE_MS_MAX) < facts.now_unix_ms => {
                format!("The backup {name} was last restored on {}.", day(at))
            }
            Some(_) => return None,
        };
        Some(Finding::blocking("restore", text, format!("Run `stead backup run {name} --prove`.")))
    });
    missing.chain(unproven).collect()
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
        site.services.iter().filter(|(_, service)| service.restart.is_none()).map(|(name, _)| {
            let text = format!("stead may not restart the service {name} if it hangs.");
            Finding::advice("restart", text, format!("Add `restart` under [service.{name}] {APPLY}."))
        });
    unchecked.chain(unrestarted).collect()
}

fn ports(facts: &Facts<'_>) -> Vec<Finding> {
    let mut found = Vec::new();
    for (node, inspection) in &facts.inspections {
        let node = facts.state.name_of(*node);
        let finding = |what| {
            Finding::blocking("open-port", format!("{node} {what}."), format!("See `stead inspect {node}`."))
        };
        found.extend(exposed(facts.state, inspection).into_iter().map(finding));
    }
    let bare = facts
        .inspections
        .iter()
        .filter(|(_, it)| facts.state.site.firewall.is_none() && it.other_firewalls.is_empty());
    let bare = Vec::from_iter(bare.map(|(node, _)| facts.state.name_of(*node)));
    if !bare.is_empty() {
        found.push(Finding::advice(
            "firewall",
            format!("No firewall was found on {}.", list(&bare)),
            "Run `stead firewall suggest`.",
        ));
    }
    found
}

fn people(facts: &Facts<'_>) -> Vec<Finding> {
    let Facts { state, .. } = facts;
    let mut found = Vec::new();
    if state.operators.values().filter(|operator| operator.role >= OperatorRole::Caretaker).count() < 2 {
        let text = "Nobody but you can command the mesh.";
        found.push(Finding::advice(
            "operator",
            text,
            "Add a second operator: `stead operator add NAME --role caretaker --out DIR`.",
        ));
    }
    let is_reached = state.told.values().flat_map(BTreeMap::values).any(|mark| mark.by.is_some());
    let is_failing = view::recipients(facts.agreement, state).iter().any(|it| it.failing.is_some());
    if state.site.notify.is_empty() {
        found.push(Finding::advice(
            "notify",
            "Nobody is notified of incidents.",
            format!("Add [notify.NAME] {APPLY}."),
        ));
    } else if is_failing || !is_reached {
        let text = if is_failing { "Notifications fail." } else { "No notification has ever arrived." };
        found.push(Finding {
            blocks: is_failing,
            ..Finding::advice("notify", text, "Run `stead notify --test`.")
        });
    }
    found
}

fn automation(facts: &Facts<'_>) -> Vec<Finding> {
    let Facts { state, until, .. } = facts;
    let mut found = Vec::new();
    if state.site.fence.is_none() {
        found.push(Finding::advice(
            "fence",
            "A hostile server would stay switched on.",
            format!("Add [fence] {APPLY}."),
        ));
    }
    let Some(policy) = &state.site.rebuild else {
        found.push(Finding::advice(
            "rebuild",
            "A lost server would not be replaced.",
            format!("Add [rebuild] {APPLY}."),
        ));
        return found;
    };
    let other = "Set `by` under [rebuild] to a witness, then run `stead apply site.toml`.";
    match state.builder() {
        None => found.push(Finding::blocking(
            "rebuild",
            format!("{} cannot rebuild: it is not in service.", policy.by),
            other,
        )),
        Some(node) if state.is_server(node) => {
            let text = format!(
                "{} rebuilds the other servers, but runs the site and cannot rebuild itself.",
                policy.by
            );
            found.push(Finding::advice("rebuild", text, other));
        }
        Some(_) => {}
    }
    let may_be_apart = state.site.endpoints.values().any(|spec| spec.domain().is_some());
    if may_be_apart
        && policy.sources.is_empty()
        && let Some(account) = policy.accounts().next()
    {
        let text = format!(
            "All new servers would be at {}, so its outage could take the whole site.",
            account.service
        );
        found.push(Finding::advice("rebuild", text, format!("Add a section [rebuild.for.SERVER] {APPLY}.")));
    }
    if policy.secrets.is_none() && !state.site.token_files().is_empty() {
        let text = "A new server would lack the site's tokens, unless its image has them.";
        found.push(Finding::advice("rebuild", text, format!("Add `secrets` under [rebuild] {APPLY}.")));
    }
    if !facts.is_started {
        let fix = format!("Run `stead away {} --start` when you leave.", until.typed);
        found.push(Finding::advice("rebuild", "Servers are rebuilt only during an absence.", fix));
    }
    found
}
