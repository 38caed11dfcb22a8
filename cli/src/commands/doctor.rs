//! `stead doctor`: which protections work on each server, what is wrong, and what to do.
//!
//! **Invariant.** A server that does not answer is never reported as healthy.

use super::shared::inspections::{self, exposed};
use super::shared::lookup::unknown;
use super::shared::session::Session;
use crate::agreement::{Agreement, NodeAnswer, node_name};
use crate::exit::{Exit, Failure};
use crate::json::{Document, Node};
use crate::render::{Paint, advice, tone};
use crate::view;
use crate::words::{span, terminal_safe};
use clap::Args;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt::Write;
use stead_proto::admin::{FallbackSeen, Status};
use stead_proto::features::forwarding::ForwarderSeen;
use stead_proto::flood::monitor::TrafficSeen;
use stead_proto::id::{Name, NodeId};
use stead_proto::limits::PATIENCE;
use stead_proto::report::ServiceSeen;
use stead_proto::report::inspection::Inspection;

const LEASE_GATE: &str = "lease gate";
/// The fallback level of a part that does not work at all.
const NONE: &str = "none";
const LIMIT: &str = "SYN limit";

/// Check every server, and list what to do
#[derive(Debug, Args)]
#[command(after_long_help = "\
Some protections depend on the kernel and the installed programs of a server. Each part uses the best method that works there;
doctor shows which one, what is lost compared with the best, and how to get it. The exit code is 0 if every server answered
and there is nothing to do, and 3 otherwise.

Examples:
  stead doctor
  stead doctor b
  stead doctor --json | jq -r '.todo[]'
  stead doctor > /dev/null || mail -s 'stead needs attention' me@example.org")]
pub(super) struct DoctorArgs {
    /// Check only this server
    node: Option<Name>,
}

/// `doctor`: the protections and problems of each node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Doctor {
    /// Whether all nodes answered, all parts use their best method, and there is nothing to do.
    sound: bool,
    /// The nodes by ID, or only the requested one.
    nodes: Vec<Checkup>,
    /// What to do, the most urgent first.
    todo: Vec<String>,
    /// What may be intended, and does not count.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    notes: Vec<String>,
}

impl Document for Doctor {
    const KIND: &'static str = "doctor";
}

/// One node's parts and other problems.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Checkup {
    /// The node's name.
    node: String,
    /// Its answer compared with the majority: `agrees`, `behind`, `differs` or `silent` (no answer).
    opinion: &'static str,
    /// Its parts; none if it did not answer.
    parts: Vec<Part>,
    /// Its other problems, as sentences without a subject.
    wrong: Vec<String>,
}

/// A part of the agent whose method depends on what the server supports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Part {
    /// The part's name: `lease gate`, `SYN limit`, …
    part: String,
    /// The fallback level in use; `none` if no method works.
    rung: String,
    /// Whether that is the best level.
    best: bool,
    /// The limitations of that level; `null` if there are none.
    cost: Option<String>,
    /// Why no better level works, and how to fix that; `null` if no fix is known.
    remedy: Option<String>,
}

/// Kinds of problems, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    Quorum,
    Silent,
    /// The node sends a flood.
    Flood,
    /// Its system files have changed, or its firewall fails.
    Host,
    /// Two machines use the same key.
    Copied,
    /// The node is disconnected from its peers or disagrees with them.
    Disconnected,
    Unwell,
    /// The deployment is not finished, or a secret file is missing.
    Unfinished,
    /// A database or an admin page is open to everybody.
    Exposed,
    Database,
    /// A directory or a backup.
    Data,
    Certificate,
    Forwarder,
    /// Two nodes might serve an address at once.
    LeaseGate,
    /// An outbound flood could not be limited.
    Limit,
    Attacked,
    /// A sensor was lost.
    SensorLost,
    /// A sensor has limitations.
    Sensor,
    Shortfall,
    /// The node catches up by itself.
    Behind,
}

pub(super) async fn run(session: &Session, args: &DoctorArgs) -> Result<Exit, Failure> {
    let only = args.node.as_ref();
    let answers = session.ask().await;
    let agreement = Agreement::of(&answers);
    let known = || answers.values().map(|heard| heard.name.as_str());
    let inspections = inspections::of_all(session, &answers).await;
    let doctor = diagnose(&agreement, &inspections, only).ok_or_else(|| {
        let name = only.map(Name::as_str).unwrap_or_default();
        Failure::Usage(unknown("server", name, &known().collect::<Vec<_>>()))
    })?;
    session.output.document(&doctor, |doctor| render(doctor, session.output.paint))?;
    Ok(if doctor.sound { Exit::Ok } else { Exit::Degraded })
}

/// Checks all nodes, or the one named `only`. Returns `None` if there is no such node.
fn diagnose(
    agreement: &Agreement<'_>,
    inspections: &BTreeMap<NodeId, Inspection>,
    only: Option<&Name>,
) -> Option<Doctor> {
    let asked = |(id, _): &(&NodeId, &NodeAnswer)| {
        only.is_none_or(|name| node_name(agreement, **id) == name.as_str())
    };
    let mut nodes = Vec::new();
    // The same advice for several nodes is one line.
    let mut todo: BTreeMap<(Urgency, String), Vec<String>> = BTreeMap::new();
    for (id, heard) in agreement.answers.iter().filter(asked) {
        let (shown, status) = (view::node(agreement, *id, heard), agreement.status_of(*id));
        let parts: Vec<Part> = status.map(parts).unwrap_or_default();
        let mut wrong = wrong(agreement, &shown, status, &parts);
        wrong.extend(copied(agreement, *id).map(|what| (Urgency::Copied, what)));
        let exposed =
            agreement.state().zip(inspections.get(id)).map(|(state, inspection)| exposed(state, inspection));
        wrong.extend(exposed.into_iter().flatten().map(|what| (Urgency::Exposed, what)));
        let mut due = fixes(&parts);
        match (shown.opinion, view::advice::answer(&shown)) {
            ("silent", Some(what)) => drop(todo.entry((Urgency::Silent, what)).or_default()),
            _ => due.extend(wrong.iter().cloned()),
        }
        for what in due {
            todo.entry(what).or_default().push(shown.name.clone());
        }
        let wrong = wrong.into_iter().map(|(_, what)| what).collect();
        nodes.push(Checkup { node: shown.name.clone(), opinion: shown.opinion, parts, wrong });
    }
    if nodes.is_empty() {
        return None;
    }
    let hosts =
        view::hosts(agreement).into_iter().filter(|host| nodes.iter().any(|node| node.node == host.node));
    todo.extend(hosts.flat_map(|host| host.problems).map(|problem| ((Urgency::Host, problem), Vec::new())));
    todo.extend(
        view::unfinished::interim_site(agreement).map(|text| ((Urgency::Unfinished, text), Vec::new())),
    );
    if !agreement.quorum {
        let text = "Less than a majority of the voters answers, so nothing can be changed. `stead status` shows details.";
        todo.insert((Urgency::Quorum, text.into()), Vec::new());
    }
    // Advice that already names its node gets no prefix.
    let line = |((_, what), names): ((Urgency, String), Vec<String>)| {
        if names.is_empty() { what } else { format!("{}: {what}", names.join(", ")) }
    };
    let todo: Vec<String> = todo.into_iter().map(line).collect();
    let mut notes = crate::features::jobs::view::on_several_servers(agreement, inspections);
    notes.extend(view::tokens::advice(agreement).iter().map(|(risk, fix)| format!("{risk} {fix}")));
    Some(Doctor { sound: todo.is_empty(), nodes, todo, notes })
}

/// A node's parts. If the status does not list the lease gate, it is taken from the node's report.
fn parts(status: &Status) -> Vec<Part> {
    let told = status.rungs.iter().map(part);
    if status.rungs.iter().any(|rung| rung.part == LEASE_GATE) {
        return told.collect();
    }
    let gate = &status.own.gate;
    let gate = FallbackSeen {
        part: LEASE_GATE.into(),
        rung: gate.rung.clone(),
        best: gate.shortfalls.is_empty(),
        cost: String::new(),
        remedy: gate.shortfalls.join("; "),
    };
    std::iter::once(part(&gate)).chain(told).collect()
}

fn part(seen: &FallbackSeen) -> Part {
    let text = |text: &str| (!text.is_empty()).then(|| terminal_safe(text));
    Part {
        part: terminal_safe(&seen.part),
        rung: terminal_safe(if seen.rung.is_empty() { NONE } else { &seen.rung }),
        best: seen.best,
        cost: text(&seen.cost),
        remedy: text(&seen.remedy),
    }
}

fn urgency(part: &Part) -> Urgency {
    match part.part.as_str() {
        LEASE_GATE => Urgency::LeaseGate,
        LIMIT => Urgency::Limit,
        stead_node::MISSING_FILE_PART => Urgency::Unfinished,
        _ => Urgency::Sensor,
    }
}

/// Each remedy once, with all the parts that it would fix.
fn fixes(parts: &[Part]) -> Vec<(Urgency, String)> {
    let mut remedies: BTreeMap<String, (Urgency, Vec<&str>)> = BTreeMap::new();
    for part in parts.iter().filter(|part| !part.best) {
        let urgency = urgency(part);
        let (most, helped) = remedies.entry(help(part)).or_insert((urgency, Vec::new()));
        *most = urgency.min(*most);
        helped.push(&part.part);
    }
    let due = remedies.into_iter();
    due.map(|(remedy, (urgency, parts))| (urgency, format!("{}: {remedy}", parts.join(", ")))).collect()
}

fn help(part: &Part) -> String {
    let Part { rung, cost, remedy, .. } = part;
    let uses = if rung == NONE { "missing".into() } else { format!("uses {rung}") };
    match (remedy, cost) {
        (Some(remedy), _) => remedy.clone(),
        (None, Some(cost)) => format!("{uses} ({cost}); no known fix"),
        (None, None) => format!("{uses}; no known fix"),
    }
}

/// A node's problems other than fallback levels, the most urgent first. Each text follows "It" or the node's
/// name.
fn wrong(
    agreement: &Agreement<'_>,
    node: &Node,
    status: Option<&Status>,
    parts: &[Part],
) -> Vec<(Urgency, String)> {
    let mut wrong = Vec::new();
    let mut say = |urgency, what: String| wrong.push((urgency, what));
    let details = node.details.join("; ");
    match node.opinion {
        "silent" => say(Urgency::Silent, format!("does not answer ({details}), so it cannot be checked")),
        "differs" => say(Urgency::Disconnected, format!("has data that differs from the others: {details}")),
        "behind" => say(Urgency::Behind, format!("is behind: it {details}. It catches up by itself")),
        _ => {}
    }
    node.waiting
        .iter()
        .for_each(|what| say(Urgency::Disconnected, format!("has not joined yet: {}", terminal_safe(what))));
    node.refused.iter().for_each(|why| say(Urgency::Disconnected, format!("cannot connect, because {why}")));
    node.faults.iter().for_each(|what| say(Urgency::Unwell, format!("is unhealthy: {what}")));
    // Skip limitations that are already listed with the lease gate.
    let known = |what: &str| {
        parts.iter().any(|part| part.remedy.as_ref().is_some_and(|remedy| remedy.contains(what)))
    };
    for what in node.shortfalls.iter().map(|what| terminal_safe(what)).filter(|what| !known(what)) {
        say(Urgency::Shortfall, format!("has a limitation: {what}"));
    }
    if let Some(status) = status {
        if matches!(node.liveness, Some("cut" | "lost")) {
            say(
                Urgency::Disconnected,
                "cannot reach most other servers: check UDP port 7832 between them".into(),
            );
        }
        silent_peers(agreement, status).into_iter().for_each(|what| say(Urgency::Disconnected, what));
        for (service, seen) in &status.own.services {
            if let ServiceSeen::Down(why) = seen {
                say(Urgency::Unwell, format!("fails the health check of {service}: {}", terminal_safe(why)));
            }
        }
        for name in status.state.site.databases.keys() {
            for problem in status.own.database_problems(name, &node.name) {
                say(Urgency::Database, format!("has a database problem: {}", terminal_safe(&problem)));
            }
        }
        let of_files = status.own.files.values().map(|seen| &seen.problem);
        for problem in of_files.chain(status.own.backups.values().map(|seen| &seen.problem)).flatten() {
            say(Urgency::Data, terminal_safe(problem));
        }
        for problem in status.own.certificates.iter().filter_map(|seen| seen.problem()) {
            say(Urgency::Certificate, terminal_safe(&problem));
        }
        if let Some(what) = status.own.forwarder.as_ref().and_then(|seen| forwarder(agreement, seen)) {
            say(Urgency::Forwarder, what);
        }
        traffic(&status.own.traffic, &mut say);
    }
    wrong.sort_by_key(|(urgency, _)| *urgency);
    wrong
}

fn forwarder(agreement: &Agreement<'_>, seen: &ForwarderSeen) -> Option<String> {
    if let Some(why) = &seen.problem {
        return Some(format!("cannot forward visitors: {}", terminal_safe(why)));
    }
    let names: Vec<String> = seen.unreachable.iter().map(|node| node_name(agreement, *node)).collect();
    (!names.is_empty()).then(|| {
        format!("cannot forward visitors to {}: open UDP port {} between them", names.join(", "), seen.port)
    })
}

/// Reports a second machine that uses the node's key.
fn copied(agreement: &Agreement<'_>, node: NodeId) -> Option<String> {
    let mut statuses = agreement.answers.keys().filter_map(|id| agreement.status_of(*id));
    let at = statuses.find_map(|status| status.own.reach_of(node)?.copy)?;
    Some(format!(
        "has a copy: the server at {at} uses the same key, and is refused. Switch the copy off, or delete its data and add it as a \
         new server"
    ))
}

/// Reports peers that answer this machine, but that the node does not hear from.
fn silent_peers(agreement: &Agreement<'_>, status: &Status) -> Option<String> {
    let patience = u32::try_from(PATIENCE.as_ms()).unwrap_or(u32::MAX);
    let deaf = status.own.reach.iter().filter(|(_, reach)| reach.heard_ms_ago > patience);
    let deaf = deaf.filter(|(peer, _)| agreement.status_of(*peer).is_some());
    let told: Vec<String> = deaf
        .map(|(peer, reach)| {
            format!("{} for {}", node_name(agreement, *peer), span(reach.heard_ms_ago.into()))
        })
        .collect();
    (!told.is_empty())
        .then(|| format!("has received nothing from {}: check UDP port 7832 between them", told.join(", ")))
}

fn traffic(seen: &TrafficSeen, say: &mut impl FnMut(Urgency, String)) {
    if seen.flood.as_ref().is_some_and(|flood| flood.ended_unix_ms.is_none()) {
        say(Urgency::Flood, "sends a SYN flood: `stead syn` shows details".into());
    }
    if seen.attack.is_some_and(|attack| attack.ended_unix_ms.is_none()) {
        say(Urgency::Attacked, "receives a SYN flood: `stead syn` shows details".into());
    }
    let lost: Vec<&str> = seen.blinded.iter().map(|detector| detector.code()).collect();
    if !lost.is_empty() {
        let lost = lost.join(", ");
        say(
            Urgency::SensorLost,
            format!("has detectors without input ({lost}): see the list of its sensors"),
        );
    }
    if let Some(what) = &seen.meddled {
        say(Urgency::SensorLost, format!("was tampered with: {}", terminal_safe(what)));
    }
}

fn render(doctor: &Doctor, paint: Paint) -> String {
    let parts = || doctor.nodes.iter().flat_map(|node| &node.parts);
    let widest = |of: fn(&Part) -> &str| parts().map(|part| of(part).chars().count()).max().unwrap_or(0);
    let (part_width, rung_width) = (widest(|part| &part.part), widest(|part| &part.rung));
    let todo = if doctor.todo.is_empty() {
        "Nothing to do.\n".into()
    } else {
        format!("To do, the most urgent first:\n{}", advice(&doctor.todo).trim_start_matches('\n'))
    };
    let notes = (!doctor.notes.is_empty())
        .then(|| format!("Notes:\n{}", advice(&doctor.notes).trim_start_matches('\n')));
    let nodes = doctor.nodes.iter().map(|node| checkup(node, part_width, rung_width, paint));
    std::iter::once(todo).chain(notes).chain(nodes).collect::<Vec<_>>().join("\n")
}

fn checkup(node: &Checkup, part_width: usize, rung_width: usize, paint: Paint) -> String {
    let mut text = format!("{} ({})\n", node.node, paint.word(tone(node.opinion), node.opinion));
    for part in &node.parts {
        let word = rating(part);
        let word = paint.word(tone(word), word);
        let _ = writeln!(text, "  {:part_width$}  {:rung_width$}  {word}", part.part, part.rung);
        if let Some(cost) = &part.cost {
            let _ = writeln!(text, "    limits: {cost}");
        }
    }
    for what in &node.wrong {
        let _ = writeln!(text, "  It {what}.");
    }
    text
}

fn rating(part: &Part) -> &'static str {
    match (part.best, part.rung.as_str()) {
        (true, _) => "best",
        (false, "none") => "missing",
        (false, _) => "lower",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agreement::Answers;
    use crate::sample;
    use stead_proto::report::NodeFault;

    fn examined(answers: &Answers) -> String {
        render(&diagnose(&Agreement::of(answers), &BTreeMap::new(), None).unwrap(), Paint::Plain)
    }

    #[test]
    fn doctor_of_a_sound_mesh() {
        let answers = sample::healthy();
        assert!(diagnose(&Agreement::of(&answers), &BTreeMap::new(), None).unwrap().sound);
        insta::assert_snapshot!(examined(&answers));
    }

    #[test]
    fn doctor_of_kernels_that_lack_something() {
        insta::assert_snapshot!(examined(&sample::poor()));
    }

    #[test]
    fn doctor_of_nodes_that_are_silent_unwell_refused_or_flooding() {
        let mut answers = sample::flooded();
        answers.extend(sample::silent(&[3]).into_iter().filter(|(id, _)| *id == NodeId(3)));
        let refused = sample::refused().remove(&NodeId(2)).unwrap().answer.unwrap();
        let b = sample::status(&mut answers, 2);
        b.transport = refused.transport;
        b.own.unwell = vec![NodeFault::DiskFull];
        b.own.reach[0].1.heard_ms_ago = 42_000;
        b.own.gate.shortfalls = vec!["no announcement by IPv6: the module is not loaded".into()];
        insta::assert_snapshot!(examined(&answers));
    }

    #[test]
    fn doctor_when_nobody_answers() {
        insta::assert_snapshot!(examined(&sample::silent(&[1, 2, 3])));
    }

    #[test]
    fn doctor_of_one_node_mentions_no_other() {
        let answers = sample::poor();
        let agreement = Agreement::of(&answers);
        let of = |name: &str| diagnose(&agreement, &BTreeMap::new(), Some(&sample::name(name)));
        let (a, b) = (of("a").unwrap(), of("b").unwrap());
        assert!(a.sound && !b.sound && b.nodes.len() == 1);
        assert!(b.todo.iter().all(|line| line.starts_with("b: ")), "{:?}", b.todo);
        assert_eq!(of("x"), None);
    }

    #[test]
    fn the_lease_gate_is_shown_even_if_the_agent_lists_no_parts() {
        let mut answers = sample::healthy();
        let a = sample::status(&mut answers, 1);
        (a.rungs, a.own.gate.shortfalls) = (Vec::new(), vec!["no BPF: EPERM".into()]);
        let examined = diagnose(&Agreement::of(&answers), &BTreeMap::new(), None).unwrap();
        let [gate] = &examined.nodes[0].parts[..] else { panic!("{:?}", examined.nodes[0]) };
        assert_eq!((&*gate.part, &*gate.rung, gate.best), ("lease gate", "bpf", false));
        assert_eq!(examined.todo, ["a: lease gate: no BPF: EPERM"]);
    }

    #[test]
    fn a_forwarder_that_fails_or_cannot_reach_a_peer_is_something_to_do() {
        let todo = |problem: Option<&str>, unreachable: &[NodeId]| {
            let mut answers = sample::healthy();
            sample::status(&mut answers, 1).own.forwarder = Some(ForwarderSeen {
                key: stead_proto::id::PublicKey([1; 32]),
                port: 7_833,
                public: [].into(),
                problem: problem.map(Into::into),
                unreachable: unreachable.iter().copied().collect(),
                activity: Default::default(),
            });
            diagnose(&Agreement::of(&answers), &BTreeMap::new(), None).unwrap().todo
        };
        assert_eq!(todo(None, &[]), [""; 0]);
        assert_eq!(todo(Some("nft is missing"), &[]), ["a: cannot forward visitors: nft is missing"]);
        assert_eq!(
            todo(None, &[NodeId(2)]),
            ["a: cannot forward visitors to b: open UDP port 7833 between them"]
        );
    }

    #[test]
    fn doctor_and_status_say_what_a_deployment_has_left_to_do() {
        let mut answers = sample::healthy();
        for node in [1, 2, 3] {
            let history = &mut sample::status(&mut answers, node).state.site_history;
            std::sync::Arc::make_mut(history.last_mut().unwrap()).text =
                view::unfinished::INTERIM_SITE.into();
        }
        let b = sample::status(&mut answers, 2);
        let (part, remedy) = (stead_node::MISSING_FILE_PART.into(), "dns.token is missing".into());
        b.rungs.push(FallbackSeen { part, remedy, ..FallbackSeen::default() });
        b.own.services[0].1 = ServiceSeen::Down("status 404".into());
        let agreement = Agreement::of(&answers);

        let (status, doctor) =
            (view::mesh(&agreement), diagnose(&agreement, &BTreeMap::new(), None).unwrap());

        assert!(status.health == crate::json::Health::Degraded && !doctor.sound);
        for words in ["dns.token is missing", "the firewall is off", "status 404"] {
            for lines in [&status.advice, &doctor.todo] {
                assert_eq!(lines.iter().filter(|line| line.contains(words)).count(), 1, "{words}: {lines:?}");
            }
        }
    }

    #[test]
    fn the_json_of_doctor_keeps_its_shape() {
        let answers = sample::poor();
        let shown = diagnose(&Agreement::of(&answers), &BTreeMap::new(), Some(&sample::name("b"))).unwrap();
        insta::assert_snapshot!(format!("{:#}", shown.to_json()));
    }
}
