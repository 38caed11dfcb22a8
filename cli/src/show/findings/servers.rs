//! What is wrong with the servers, their votes and their connections.

use super::Facts;
use crate::agreement::node_name;
use crate::json::Severity::{Danger, Fault, Notice, Unchecked, Weakness};
use crate::json::{
    EndpointState, Finding, FindingKind as Kind, IntegrityState, Liveness, Mesh, Node, Opinion,
};
use crate::words::{date, list, span};
use stead_proto::id::NodeId;
use stead_proto::incident::IncidentKind;
use stead_proto::limits::PATIENCE;
use stead_proto::roster::Role;

const CHECK_PORT: &str = "Check UDP port 7832 between them.";

pub(super) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let mut found = Vec::from_iter(quorum(facts));
    for node in &facts.mesh.nodes {
        found.extend(of_server(facts, node).into_iter().map(|finding| finding.on(&node.name)));
    }
    found.extend(hosts(facts.mesh));
    found.extend(facts.of_incidents(Fault, Kind::Locked, |it| matches!(it, IncidentKind::Locked(_))));
    found
}

pub(super) fn without_any_answer(mesh: &Mesh) -> Vec<Finding> {
    let remedy = "Check this machine's network, that UDP port 7832 is open, and that the agents run (`systemctl status stead` on a server).";
    let mut found = vec![Fault.finding(Kind::Quorum, "No server answered.").remedy(remedy)];
    for Node { name, details, .. } in &mesh.nodes {
        found.push(Fault.finding(Kind::Silent, format!("{name}: {}", details.join("; "))).on(name));
    }
    found
}

pub(crate) fn after_isolation(node: &str) -> String {
    format!(
        "Check that server, and save the data that only it has. Then reinstall it, and run `stead deploy {node}=root@HOST --replace --site site.toml`."
    )
}

fn quorum(facts: &Facts<'_>) -> Option<Finding> {
    let Mesh { agreeing, voters, majority, leader, endpoints, .. } = facts.mesh;
    if facts.agreement.quorum {
        let remedy = "If this lasts longer than a few seconds, check UDP port 7832 between the servers. If that is open, see \
                      \"A majority answers, but nobody leads\" in docs/recovery.md.";
        return leader.is_none().then(|| Fault.finding(Kind::Quorum, "There is no leader.").remedy(remedy));
    }
    let served =
        endpoints.iter().find(|endpoint| endpoint.state == EndpointState::Served && endpoint.voters == 2);
    if let Some(holder) = served.and_then(|endpoint| endpoint.holder.as_ref()) {
        let text = format!(
            "Only one of two voters answers. While {holder} serves alone, nothing can be changed, and a restart of {holder} takes the \
             site offline."
        );
        let remedy = "Start the other server again. If it is lost permanently, run `stead recover`.";
        return Some(Fault.finding(Kind::Quorum, text).remedy(remedy));
    }
    let text = format!(
        "Only {agreeing} of {voters} voters answer, and {majority} are needed: nothing can be changed, and the site may be offline."
    );
    Some(Fault.finding(Kind::Quorum, text).remedy("Start the others again."))
}

fn of_server(facts: &Facts<'_>, node: &Node) -> Vec<Finding> {
    let name = &node.name;
    if let Some(isolation) = &node.cut_off {
        let text =
            format!("{name} was isolated by {} (incident {}).", list(&isolation.by), isolation.incident);
        let remedy = format!(
            "`stead cases` shows why. {} Or remove it with `stead remove {name}`.",
            after_isolation(name)
        );
        return vec![Fault.finding(Kind::Isolated, text).remedy(remedy)];
    }
    let mut found = standing(node);
    found.extend(answer(node));
    if let Some(what) = &node.waiting {
        found.push(Fault.finding(Kind::Link, format!("{name} has not joined yet: {what}")));
    }
    for what in &node.faults {
        found.push(Fault.finding(Kind::Unhealthy, format!("{name} is unhealthy: {what}")));
    }
    found.extend(vote(facts.mesh, node));
    found.extend(links(facts, node));
    found.extend(copied(facts, node));
    for what in &node.shortfalls {
        found.push(Weakness.finding(Kind::LeaseGate, format!("{name}: {what}")));
    }
    found
}

fn standing(node: &Node) -> Vec<Finding> {
    let (name, mut found) = (&node.name, Vec::new());
    if let Some(since) = node.quarantined_unix_ms {
        let text = format!(
            "{name} is in quarantine since {}: no data is taken from it, and it serves only if no other server can.",
            date(since)
        );
        let remedy = format!(
            "`stead incidents` shows why. If you caused this, run `stead accept {name}`. If not, run `stead isolate {name}`."
        );
        found.push(Fault.finding(Kind::Quarantine, text).remedy(remedy));
    }
    if node.drained {
        let text = format!("{name} is drained and serves nothing.");
        found.push(
            Notice.finding(Kind::Drained, text).remedy(format!("After maintenance: `stead undrain {name}`.")),
        );
    }
    if node.probation_until_unix_ms.is_some() {
        let text = format!("{name} is on probation: until that ends, it neither votes nor serves.");
        found.push(Notice.finding(Kind::Probation, text));
    }
    found
}

fn answer(node: &Node) -> Option<Finding> {
    let (name, details) = (&node.name, node.details.join("; "));
    Some(match node.opinion {
        Opinion::Agrees => return None,
        Opinion::Silent if node.liveness == Some(Liveness::Up) => Fault
            .finding(
                Kind::Silent,
                format!("{name} answers the other servers, but not this machine ({details})."),
            )
            .remedy("Check the network between them."),
        Opinion::Silent => Fault
            .finding(Kind::Silent, format!("{name} does not answer ({details})."))
            .remedy("Check that the server runs, then `systemctl status stead` on it."),
        Opinion::Differs => Fault
            .finding(Kind::Diverged, format!("The data of {name} differs: {details}."))
            .remedy("If this lasts, restart its agent. The site does not depend on it."),
        Opinion::Behind => Weakness
            .finding(Kind::Behind, format!("{name} is behind: it {details}. It catches up by itself.")),
    })
}

fn vote(mesh: &Mesh, node: &Node) -> Option<Finding> {
    let name = &node.name;
    if node.votes {
        // It may have forgotten a promise, and waits until that has expired.
        let seconds = node.votes_in_ms.filter(|_| !mesh.endpoints.is_empty())?.div_ceil(1_000);
        let text = format!(
            "{name} has just started, and votes in {seconds} s. Until then, a takeover may have to wait for it."
        );
        return Some(Fault.finding(Kind::Vote, text));
    }
    let is_due = matches!(node.role, Some(Role::Voter | Role::Witness))
        && node.opinion != Opinion::Silent
        && node.probation_until_unix_ms.is_none();
    if !is_due || mesh.voters >= 3 {
        return None;
    }
    if mesh.voters == 1 && mesh.nodes.iter().any(|other| other.opinion == Opinion::Silent) {
        let text = format!(
            "{name} has no vote while another server is lost. The site survives its loss, but not that of the one server that votes."
        );
        return Some(Fault.finding(Kind::Vote, text));
    }
    let text = format!(
        "{name} has no vote yet, so the site may not survive the loss of a server. It votes once it has been up to date for \
         `promote_after`, which is 30 s by default."
    );
    Some(Fault.finding(Kind::Vote, text))
}

/// Between servers that answer this machine.
fn links(facts: &Facts<'_>, node: &Node) -> Vec<Finding> {
    let (name, mut found) = (&node.name, Vec::new());
    let Some(status) = facts.agreement.status_of(NodeId(node.id)) else { return found };
    if let Some(why) = &node.refused {
        found.push(Weakness.finding(Kind::Link, format!("{name}: {why}")));
    }
    if matches!(node.liveness, Some(Liveness::Cut | Liveness::Lost)) {
        found.push(
            Weakness
                .finding(Kind::Link, format!("{name} cannot reach most other servers."))
                .remedy(CHECK_PORT),
        );
    }
    let mut unheard = Vec::new();
    for (peer, reach) in &status.own.reach {
        let silent_ms = u64::from(reach.heard_ms_ago);
        let should_be_heard = facts.agreement.status_of(*peer).is_some() && !facts.state.is_isolated(*peer);
        if should_be_heard && silent_ms > PATIENCE.as_ms() {
            unheard.push(format!("{} for {}", node_name(facts.agreement, *peer), span(silent_ms)));
        }
    }
    if !unheard.is_empty() {
        let text = format!("{name} has received nothing from {}.", unheard.join(", "));
        found.push(Weakness.finding(Kind::Link, text).remedy(CHECK_PORT));
    }
    found
}

fn copied(facts: &Facts<'_>, node: &Node) -> Option<Finding> {
    let at = facts.statuses().find_map(|(_, status)| status.own.reach_of(NodeId(node.id))?.copy)?;
    let text = format!("{} has a copy: the server at {at} uses the same key, and is refused.", node.name);
    Some(
        Danger
            .finding(Kind::Copied, text)
            .remedy("Switch the copy off, or delete its data and add it as a new server."),
    )
}

fn hosts(mesh: &Mesh) -> Vec<Finding> {
    let (mut found, mut uncompared) = (Vec::new(), Vec::new());
    for host in &mesh.hosts {
        for problem in &host.problems {
            found.push(Fault.finding(Kind::Host, problem).on(&host.node));
        }
        let answers = mesh.nodes.iter().any(|node| node.name == host.node && node.opinion != Opinion::Silent);
        if answers && host.integrity == IntegrityState::Unknown {
            uncompared.push(host.node.clone());
        }
    }
    if !uncompared.is_empty() {
        let text = format!("The system files of {} were not compared lately.", list(&uncompared));
        let remedy = "If this lasts, see `journalctl -u stead -p warning` there.";
        found.push(Unchecked.finding(Kind::Host, text).remedy(remedy).on_all(uncompared));
    }
    found
}
