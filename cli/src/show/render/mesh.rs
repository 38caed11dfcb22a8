//! The status of the mesh, its endpoints and incidents as text.

use super::paint::{Paint, tone};
use super::table::Table;
use crate::features::{backup, certificates, database, files, forwarding, pages};
use crate::json::{Absence, Endpoint, Finding, Incident, Liveness, Mesh, Node, Severity, health_word};
use crate::words::{ago, date, span};
use std::fmt::Write;
use stead_proto::roster::Role;

pub(super) const NO_ENDPOINTS: &str =
    "\nThe site has no endpoints yet: write a site.toml and run `stead apply site.toml`.\n";

/// The health, and what else concerns the whole mesh.
pub(super) fn headline(mesh: &Mesh, paint: Paint) -> String {
    let word = health_word(mesh.health);
    let mut text = format!("mesh {}", paint.word(tone(word), word));
    if mesh.voters > 0 {
        let _ = write!(text, ", {} of {} voters agree", mesh.agreeing, mesh.voters);
        match (&mesh.leader, mesh.term) {
            (Some(leader), Some(term)) => drop(write!(text, ", {leader} leads (term {term})")),
            (Some(leader), None) => drop(write!(text, ", {leader} leads")),
            (None, _) => text.push_str(", no leader"),
        }
    }
    if let Some(version) = mesh.site_version {
        let _ = write!(text, ", site version {version}");
    }
    text.push('\n');
    if let (Some(version), false) = (mesh.mesh_version, mesh.mesh_version_waits_for.is_empty()) {
        let waits_for = mesh.mesh_version_waits_for.join(", ");
        let _ = writeln!(
            text,
            "mesh version {version}; it rises when all servers support a newer one: {waits_for}"
        );
    }
    if let Some(Absence { unanswered_incident: Some(incident), .. }) = &mesh.absence {
        let _ = writeln!(
            text,
            "nobody has answered incident {incident}, so the mesh acts as during an absence; a login or `stead away --end` ends that"
        );
    } else if let Some(Absence { by, until_unix_ms, .. }) = &mesh.absence {
        let until = date(*until_unix_ms);
        let _ =
            writeln!(text, "{by} is away until {until}; run `stead away --end` before you work on a server");
    }
    text
}

/// All tables.
pub(crate) fn status(mesh: &Mesh, paint: Paint, now_unix_ms: u64) -> String {
    let mut text = headline(mesh, paint);
    text.push('\n');
    text.push_str(&short_nodes(&mesh.nodes, paint));
    if !mesh.endpoints.is_empty() {
        text.push('\n');
        text.push_str(&endpoints(&mesh.endpoints, paint));
        text.push_str(&pages::text::table(&mesh.pages, paint));
        text.push_str(&forwarding::text::table(&mesh.forwarders, paint));
    } else if mesh.cluster.is_some() {
        text.push_str(NO_ENDPOINTS);
    }
    if !mesh.certificates.is_empty() {
        text.push('\n');
        text.push_str(&certificates::text::table(&mesh.certificates, paint));
    }
    if !mesh.databases.is_empty() {
        text.push('\n');
        text.push_str(&database::text::table(&mesh.databases, paint));
    }
    if !mesh.files.is_empty() {
        text.push('\n');
        text.push_str(&files::text::table(&mesh.files, paint));
    }
    if !mesh.backups.is_empty() {
        text.push('\n');
        text.push_str(&backup::text::table(&mesh.backups, paint, now_unix_ms));
    }
    if !mesh.incidents.is_empty() {
        text.push('\n');
        text.push_str(&incidents(&mesh.incidents, paint, now_unix_ms));
    }
    text.push_str(&advice(&mesh.advice));
    text.push_str(&not_checked(mesh, Finding::line));
    text
}

/// A list after an empty line, or nothing.
pub(super) fn not_checked(mesh: &Mesh, line: fn(&Finding) -> String) -> String {
    let unchecked = mesh.findings.iter().filter(|finding| finding.severity == Severity::Unchecked);
    let lines: Vec<String> = unchecked.map(line).collect();
    if lines.is_empty() { String::new() } else { format!("\nNot checked:{}", advice(&lines)) }
}

/// A bullet list after an empty line, or nothing.
pub(crate) fn advice(advice: &[String]) -> String {
    let lines: Vec<String> = advice.iter().map(|line| format!("- {line}\n")).collect();
    if lines.is_empty() { String::new() } else { format!("\n{}", lines.concat()) }
}

fn short_nodes(nodes: &[Node], paint: Paint) -> String {
    let mut table = Table::new(["node", "role", "state", "answer", "serves", "gate", "up for"]);
    for node in nodes {
        table.row([
            node.name.clone(),
            node_role(node),
            node_state(node),
            node_answer(node),
            node.serves.join(", "),
            node.gate.clone().unwrap_or_default(),
            node.uptime_ms.map(span).unwrap_or_default(),
        ]);
    }
    table.render(paint)
}

/// A server's role, and whether it votes now.
pub(crate) fn node_role(node: &Node) -> String {
    match node.role {
        None => String::new(),
        Some(role @ (Role::Voter | Role::Witness)) if !node.votes || node.votes_in_ms.is_some() => {
            format!("{}, no vote now", role.as_str())
        }
        Some(Role::Learner) if node.votes => "learner, still votes".into(),
        Some(role) => role.as_str().into(),
    }
}

/// The state of a server, as the others see it.
pub(crate) fn node_state(node: &Node) -> String {
    if node.cut_off.is_some() {
        return "isolated".into();
    }
    if node.quarantined_unix_ms.is_some() && node.liveness != Some(Liveness::Lost) {
        return "quarantined".into();
    }
    if node.probation_until_unix_ms.is_some() && node.liveness != Some(Liveness::Lost) {
        return "probation".into();
    }
    match (node.drained, node.liveness) {
        (true, Some(Liveness::Up) | None) => "drained".into(),
        (_, Some(liveness)) => liveness.to_string(),
        (false, None) => String::new(),
    }
}

pub(crate) fn node_answer(node: &Node) -> String {
    match &node.via {
        Some(via) => format!("{} (through {via})", node.opinion),
        None => node.opinion.to_string(),
    }
}

pub(crate) fn endpoints(endpoints: &[Endpoint], paint: Paint) -> String {
    let mut table =
        Table::new(["endpoint", "address", "state", "holder", "promises", "epoch", "next", "needs"]);
    for endpoint in endpoints {
        let next = endpoint.next.as_ref();
        table.row([
            endpoint.name.clone(),
            endpoint.address.clone(),
            endpoint.state.as_str().replace('-', " "),
            endpoint.holder.clone().unwrap_or_else(|| "none".into()),
            format!("{} of {}", endpoint.promises, endpoint.voters),
            endpoint.epoch.clone().unwrap_or_default(),
            next.cloned().unwrap_or_default(),
            endpoint.services.join(", "),
        ]);
    }
    table.render(paint)
}

pub(crate) fn incidents(incidents: &[Incident], paint: Paint, now_unix_ms: u64) -> String {
    if incidents.is_empty() {
        return "No incidents on record.\n".into();
    }
    let mut table = Table::new(["incident", "when", "state", "matter", "last line"]);
    for incident in incidents {
        let when = incident.lines.iter().map(|line| line.unix_ms).find(|ms| *ms > 0);
        table.row([
            incident.id.to_string(),
            when.map(|ms| ago(ms, now_unix_ms)).unwrap_or_default(),
            if incident.open { "open".into() } else { "over".into() },
            incident.title.clone(),
            incident.lines.last().map(|line| line.text.clone()).unwrap_or_default(),
        ]);
    }
    table.render(paint)
}

pub(crate) fn incident(incident: &Incident, paint: Paint, now_unix_ms: u64) -> String {
    let word = if incident.open { "open" } else { "over" };
    let mut text =
        format!("incident {}: {} ({})\n\n", incident.id, incident.title, paint.word(tone(word), word));
    for line in &incident.lines {
        match line.unix_ms {
            0 => drop(writeln!(text, "{:20}  {}", "", line.text)),
            ms => drop(writeln!(text, "{}  {}  ({})", date(ms), line.text, ago(ms, now_unix_ms))),
        }
    }
    if incident.lines_dropped > 0 {
        let _ = writeln!(text, "… and {} more lines that are no longer stored", incident.lines_dropped);
    }
    text
}
