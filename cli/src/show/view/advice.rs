//! What is wrong with a mesh, and what to do about it.

use super::unfinished;
use crate::agreement::Agreement;
use crate::features::{notify, pages, release};
use crate::json::{Endpoint, Health, Incident, IsolatedNode, Mesh, Node, Service};
use crate::words::{list, span};

/// The health of the mesh and the problems that lower it, the most urgent first.
pub(crate) fn problems(mesh: &Mesh, agreement: &Agreement<'_>) -> (Health, Vec<String>) {
    let quorum = agreement.quorum;
    if mesh.nodes.iter().all(|node| node.opinion == "silent") {
        let mut advice = vec![
            "No server answered. Check this machine's network, that UDP port 7832 is open, and that the agents run \
             (`systemctl status stead` on a server)."
                .into(),
        ];
        advice.extend(mesh.nodes.iter().map(|node| format!("{}: {}", node.name, node.details.join("; "))));
        return (Health::NoQuorum, advice);
    }
    let mut wrong = Vec::new();
    wrong.extend(mesh.endpoints.iter().filter_map(|endpoint| served(endpoint, &mesh.services)));
    let served = mesh.endpoints.iter().find(|endpoint| endpoint.state == "served" && endpoint.voters == 2);
    if let Some(holder) = served.and_then(|endpoint| endpoint.holder.as_ref()).filter(|_| !quorum) {
        wrong.push(format!(
            "Only one of two voters answers. While {holder} serves alone, nothing can be changed, and a restart of {holder} takes \
             the site offline. Start the other server again. If it is lost permanently, run `stead recover`."
        ));
    } else if !quorum {
        wrong.push(format!(
            "Only {} of {} voters answer, and {} are needed: nothing can be changed, and the site may be offline. \
             Start the others again.",
            mesh.agreeing, mesh.voters, mesh.majority
        ));
    } else if mesh.leader.is_none() {
        wrong.push(
            "There is no leader. If this lasts longer than a few seconds, check UDP port 7832 between the servers."
                .into(),
        );
    }
    wrong.extend(mesh.nodes.iter().filter_map(|node| node.cut_off.as_ref()).map(isolation_advice));
    wrong.extend(mesh.nodes.iter().filter_map(quarantine_advice));
    let urgent = ["outbound-flood", "inbound-flood", "sensor-blind"];
    let about = |kind| mesh.incidents.iter().filter(move |incident| incident.matter == kind);
    wrong.extend(urgent.into_iter().flat_map(about).filter_map(alarm));
    wrong.extend(["locked", "configuration"].into_iter().flat_map(about).filter_map(last_line));
    wrong.extend(mesh.hosts.iter().flat_map(|host| host.problems.clone()));
    wrong.extend(mesh.nodes.iter().filter_map(answer));
    wrong.extend(mesh.nodes.iter().flat_map(complaints));
    wrong.extend(mesh.nodes.iter().filter(|_| mesh.voters < 3).filter_map(awaited_vote));
    wrong.extend(mesh.nodes.iter().filter(|_| !mesh.endpoints.is_empty()).filter_map(silent_voter));
    wrong.extend(unfinished::missing_files(agreement));
    wrong.extend(unfinished::interim_site(agreement));
    wrong.extend(mesh.services.iter().filter_map(failing));
    wrong.extend(pages::view::problems(agreement));
    wrong.extend(release::view::problems(agreement, true));
    wrong.extend(mesh.databases.iter().flat_map(|database| database.problems.clone()));
    wrong.extend(mesh.files.iter().filter_map(|files| files.problem.clone()));
    wrong.extend(mesh.backups.iter().filter_map(|backup| backup.problem.clone()));
    wrong.extend(
        mesh.certificates.iter().filter_map(|one| Some(format!("{} {}", one.node, one.problem.as_ref()?))),
    );
    wrong.extend(mesh.endpoints.iter().flat_map(|endpoint| {
        let name = &endpoint.name;
        endpoint.troubles.iter().map(move |trouble| format!("{name} on {}: {}", trouble.node, trouble.text))
    }));
    let health = match (quorum, wrong.is_empty()) {
        (false, _) => Health::NoQuorum,
        (true, false) => Health::Degraded,
        (true, true) => Health::Ok,
    };
    (health, wrong)
}

/// The same, followed by advice that is not urgent, and does not affect the health.
pub(super) fn mesh(mesh: &Mesh, agreement: &Agreement<'_>) -> (Health, Vec<String>) {
    let (health, mut wrong) = problems(mesh, agreement);
    let about = |kind| mesh.incidents.iter().filter(move |incident| incident.matter == kind);
    wrong.extend(release::view::problems(agreement, false));
    let refused = mesh.nodes.iter().filter_map(|node| Some((node, node.refused.as_ref()?)));
    wrong.extend(refused.map(|(node, why)| format!("{}: {why}", node.name)));
    let shortfalls = mesh.nodes.iter().flat_map(|node| node.shortfalls.iter().map(move |what| (node, what)));
    wrong.extend(shortfalls.map(|(node, what)| format!("{}: {what}", node.name)));
    wrong.extend(mesh.forwarders.iter().filter_map(crate::features::forwarding::view::advice));
    let drained = mesh.nodes.iter().filter(|node| node.drained);
    wrong.extend(drained.map(|node| {
        format!(
            "{} is drained and serves nothing. After maintenance: `stead undrain {}`.",
            node.name, node.name
        )
    }));
    // A drill takes only seconds. If one was aborted, its last line tells how to finish it.
    wrong.extend(["routing-failed", "drill", "rebuild"].into_iter().flat_map(about).filter_map(last_line));
    let unheard = mesh.recipients.iter().filter_map(|one| Some((one, one.failing.as_ref()?)));
    wrong.extend(unheard.map(|(one, why)| {
        let ms = one.failing_ms.unwrap_or_default();
        format!(
            "{} has not received notifications of {} incidents for {}: {why}. Try again with `stead notify --test`.",
            one.name,
            one.waiting,
            span(ms)
        )
    }));
    wrong.extend(notify::view::failing_pings(agreement));
    let proving = mesh.nodes.iter().filter(|node| node.probation_until_unix_ms.is_some());
    wrong.extend(
        proving.map(|node| {
            format!("{} is on probation: until that ends, it neither votes nor serves.", node.name)
        }),
    );
    (health, wrong)
}

fn last_line(incident: &Incident) -> Option<String> {
    Some(format!("{} (incident {}): {}", incident.title, incident.id, incident.lines.last()?.text))
}

fn served(endpoint: &Endpoint, services: &[Service]) -> Option<String> {
    let Endpoint { name, state, serving, promises, voters, .. } = endpoint;
    match *state {
        "contested" => Some(format!(
            "{} report at the same time that they serve {name}. If `stead status` still shows this, stop the agent on all but \
             one.",
            list(serving)
        )),
        "holding-page" => {
            let needed = services.iter().filter(|service| endpoint.services.contains(&service.name));
            let down: Vec<&str> = needed
                .filter(|service| service.nodes.iter().all(|at| at.state != "healthy"))
                .map(|service| service.name.as_str())
                .collect();
            Some(format!(
                "Visitors of {name} see the error page, because {} on every server. Repair it on one of them; \
                 `stead services` shows the errors.",
                if down.is_empty() { "a service fails".into() } else { format!("{} fails", down.join(", ")) }
            ))
        }
        "vacant" => Some(format!("No server serves {name}. `stead why {name}` shows the reason.")),
        "unsure" => Some(format!(
            "Only {promises} of {voters} voters confirm which server serves {name}. `stead why {name}` shows details."
        )),
        _ => None,
    }
}

fn isolation_advice(isolated: &IsolatedNode) -> String {
    let IsolatedNode { node, by, incident, .. } = isolated;
    format!(
        "{node} was isolated by {} (incident {incident}). `stead cases` shows why. {} Or remove it with `stead remove {node}`.",
        list(by),
        after_isolation(node)
    )
}

pub(crate) fn after_isolation(node: &str) -> String {
    format!(
        "Check that server, and save the data that only it has. Then reinstall it, and run `stead deploy {node}=root@HOST --replace --site site.toml`."
    )
}

fn quarantine_advice(node: &Node) -> Option<String> {
    let (name, since) = (&node.name, crate::words::date(node.quarantined_unix_ms?));
    Some(format!(
        "{name} is in quarantine since {since}: no data is taken from it, and it serves only if no other server can. `stead incidents` \
         shows why. If you caused this, run `stead accept {name}`. If not, run `stead isolate {name}`."
    ))
}

/// A flood, or a sensor without input.
fn alarm(incident: &Incident) -> Option<String> {
    let what = match incident.matter {
        "outbound-flood" => {
            "`stead syn` shows the targets and programs with raw sockets; `ss -tnp state syn-sent` on the server shows other \
             programs. If you do not know the program, the server is \
             probably compromised: `stead isolate` it."
        }
        "inbound-flood" => "its kernel filters the flood. `stead syn` shows details.",
        "sensor-blind" => "`stead doctor` shows what is no longer monitored, and what to do.",
        _ => return None,
    };
    Some(format!("{} (incident {}): {what}", incident.title, incident.id))
}

/// A server that does not answer, or whose data differs.
pub(crate) fn answer(node: &Node) -> Option<String> {
    if node.cut_off.is_some() {
        return None;
    }
    let (name, details) = (&node.name, node.details.join("; "));
    match (node.opinion, node.liveness) {
        ("silent", Some("up")) => Some(format!(
            "{name} answers the other servers, but not this machine ({details}). Check the network between them."
        )),
        ("silent", _) => Some(format!(
            "{name} does not answer ({details}). Check that the server runs, then `systemctl status stead` on it."
        )),
        ("differs", _) => Some(format!(
            "The data of {name} differs: {details}. If this lasts, restart its agent. The site does not depend on it."
        )),
        _ => None,
    }
}

fn complaints(node: &Node) -> Vec<String> {
    if node.cut_off.is_some() {
        return Vec::new();
    }
    let name = &node.name;
    let waiting = node.waiting.iter().map(|what| format!("{name} has not joined yet: {what}"));
    let faults = node.faults.iter().map(|what| format!("{name} is unhealthy: {what}"));
    waiting.chain(faults).collect()
}

/// A server that is about to vote, in a mesh with too few voters to lose one.
fn awaited_vote(node: &Node) -> Option<String> {
    let is_barred = node.cut_off.is_some() || node.probation_until_unix_ms.is_some();
    let is_due = matches!(node.role, Some("voter" | "witness")) && node.opinion != "silent" && !is_barred;
    (is_due && !node.votes).then(|| {
        format!(
            "{} has no vote yet, so the site may not survive the loss of a server. It votes once it has been up to date for \
             `promote_after`, which is 30 s by default.",
            node.name
        )
    })
}

/// A voter that may have forgotten a promise, and waits until that has expired.
fn silent_voter(node: &Node) -> Option<String> {
    let ms = node.votes_in_ms.filter(|_| node.votes)?;
    Some(format!(
        "{} has just started, and votes in {} s. Until then, a takeover may have to wait for it.",
        node.name,
        ms.div_ceil(1_000)
    ))
}

fn failing(service: &Service) -> Option<String> {
    let bad = service.nodes.iter().filter(|at| matches!(at.state, "down" | "ailing"));
    let told: Vec<String> = bad
        .map(|at| match &at.reason {
            Some(reason) => format!("{} ({reason})", at.node),
            None => at.node.clone(),
        })
        .collect();
    (!told.is_empty()).then(|| format!("Service {} fails on {}.", service.name, told.join(", ")))
}
