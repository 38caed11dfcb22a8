//! `stead doctor`: which protections work on each server, what is wrong, and what to do.
//!
//! **Invariant.** A server that does not answer is never reported as healthy.

use super::shared::inspections;
use super::shared::lookup::unknown;
use super::shared::session::Session;
use crate::agreement::Agreement;
use crate::exit::{Exit, Failure};
use crate::findings::fallbacks::{Part, parts};
use crate::findings::{self, Evidence};
use crate::json::{Document, Finding, FindingKind, Opinion};
use crate::render::{Paint, advice, tone};
use crate::view;
use clap::Args;
use serde::Serialize;
use std::fmt::Write;
use stead_proto::id::{Name, NodeId};

/// Check every server, and list what to do
#[derive(Debug, Args)]
#[command(after_long_help = "\
It lists all that `stead status` finds, and also ports that should be closed, and protections that work less well than they could. Some
depend on the kernel and the installed programs of a server: doctor shows which method each uses, what is lost compared with the best,
and how to get it. The exit code is 0 if every server answered and there is nothing to do, and 3 otherwise.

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
    /// What was not checked or may be intended, and does not count.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    notes: Vec<String>,
    /// Those of `todo` and `notes`.
    findings: Vec<Finding>,
}

impl Document for Doctor {
    const KIND: &'static str = "doctor";
}

/// One node's parts and other problems.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Checkup {
    /// The node's name.
    node: String,
    /// Its answer compared with the majority.
    opinion: Opinion,
    /// Its parts; none if it did not answer.
    parts: Vec<Part>,
    /// Its other problems, as sentences.
    wrong: Vec<String>,
}

pub(super) async fn run(session: &Session, args: &DoctorArgs) -> Result<Exit, Failure> {
    let only = args.node.as_ref().map(Name::as_str);
    let answers = session.ask().await;
    let evidence = Evidence { inspections: inspections::of_all(session, &answers).await, absence: None };
    let Some(doctor) = diagnose(&Agreement::of(&answers), &evidence, only) else {
        let known: Vec<&str> = answers.values().map(|heard| heard.name.as_str()).collect();
        return Err(Failure::Usage(unknown("server", only.unwrap_or_default(), &known)));
    };
    session.output.document(&doctor, |doctor| render(doctor, session.output.paint))?;
    Ok(if doctor.sound { Exit::Ok } else { Exit::Degraded })
}

/// Checks all nodes, or the one named `only` and the site as a whole. Returns `None` if there is no such node.
fn diagnose(agreement: &Agreement<'_>, evidence: &Evidence, only: Option<&str>) -> Option<Doctor> {
    let mesh = view::mesh(agreement);
    let mut findings = findings::all(agreement, &mesh, evidence);
    if let Some(only) = only {
        findings.retain(|finding| finding.servers.is_empty() || finding.is_on(only));
    }
    let mut nodes = Vec::new();
    for node in mesh.nodes.iter().filter(|node| only.is_none_or(|only| only == node.name)) {
        let parts = agreement.status_of(NodeId(node.id)).map(parts).unwrap_or_default();
        if parts.iter().any(|part| part.is_lease_gate() && !part.best) {
            // The remedy of that part says the same.
            findings.retain(|finding| finding.kind != FindingKind::LeaseGate || !finding.is_on(&node.name));
        }
        let own =
            findings.iter().filter(|finding| finding.is_on(&node.name) && finding.severity.fails_doctor());
        let wrong =
            own.filter(|finding| finding.kind != FindingKind::Fallback).map(|finding| finding.text.clone());
        nodes.push(Checkup { node: node.name.clone(), opinion: node.opinion, parts, wrong: wrong.collect() });
    }
    if nodes.is_empty() {
        return None;
    }
    let (mut todo, mut notes) = (Vec::new(), Vec::new());
    for finding in &findings {
        let list = if finding.severity.fails_doctor() { &mut todo } else { &mut notes };
        list.push(line(finding, only));
    }
    Some(Doctor { sound: todo.is_empty(), nodes, todo, notes, findings })
}

/// The table of parts follows, so their line can be short.
fn line(finding: &Finding, only: Option<&str>) -> String {
    let (FindingKind::Fallback, Some(parts), Some(remedy)) =
        (finding.kind, &finding.subject, &finding.remedy)
    else {
        return finding.line();
    };
    let servers = only.map_or_else(|| finding.servers.join(", "), String::from);
    format!("{servers}: {parts}: {remedy}")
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
    let opinion = node.opinion.as_str();
    let mut text = format!("{} ({})\n", node.node, paint.word(tone(opinion), opinion));
    for part in &node.parts {
        let word = rating(part);
        let word = paint.word(tone(word), word);
        let _ = writeln!(text, "  {:part_width$}  {:rung_width$}  {word}", part.part, part.rung);
        if let Some(cost) = &part.cost {
            let _ = writeln!(text, "    limits: {cost}");
        }
    }
    text
}

fn rating(part: &Part) -> &'static str {
    if part.best {
        "best"
    } else if part.is_missing() {
        "missing"
    } else {
        "lower"
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agreement::Answers;
    use crate::commands::away;
    use crate::json::Health;
    use crate::sample;
    use std::collections::BTreeMap;
    use stead_proto::admin::FallbackSeen;
    use stead_proto::features::forwarding::ForwarderSeen;
    use stead_proto::report::{NodeFault, ServiceSeen};

    fn examined(answers: &Answers) -> String {
        render(&diagnose(&Agreement::of(answers), &Evidence::default(), None).unwrap(), Paint::Plain)
    }

    #[test]
    fn doctor_of_a_sound_mesh() {
        let answers = sample::healthy();
        assert!(diagnose(&Agreement::of(&answers), &Evidence::default(), None).unwrap().sound);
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
        let of = |name: &str| diagnose(&agreement, &Evidence::default(), Some(name));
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
        let examined = diagnose(&Agreement::of(&answers), &Evidence::default(), None).unwrap();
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
            diagnose(&Agreement::of(&answers), &Evidence::default(), None).unwrap().todo
        };
        assert_eq!(todo(None, &[]), [""; 0]);
        insta::assert_snapshot!(todo(Some("nft is missing"), &[]).join("\n"), @"The forwarder on a does not work: nft is missing. After a move, some visitors wait for DNS. The agent keeps trying.");
        insta::assert_snapshot!(todo(None, &[NodeId(2)]).join("\n"), @"a cannot forward visitors to b. After a move, some visitors wait for DNS. Open UDP port 7833 between the servers.");
    }

    #[test]
    fn doctor_and_status_say_what_a_deployment_has_left_to_do() {
        let mut answers = sample::healthy();
        for node in [1, 2, 3] {
            let history = &mut sample::status(&mut answers, node).state.site_history;
            std::sync::Arc::make_mut(history.last_mut().unwrap()).text =
                crate::stored_text::setup::INTERIM_SITE.into();
        }
        let b = sample::status(&mut answers, 2);
        let (part, remedy) = (stead_node::MISSING_FILE_PART.into(), "dns.token is missing".into());
        b.rungs.push(FallbackSeen { part, remedy, ..FallbackSeen::default() });
        b.own.services[0].1 = ServiceSeen::Down("status 404".into());
        let agreement = Agreement::of(&answers);

        let (status, doctor) =
            (view::mesh(&agreement), diagnose(&agreement, &Evidence::default(), None).unwrap());

        assert!(status.health == crate::json::Health::Degraded && !doctor.sound);
        insta::assert_snapshot!(status.advice.join("\n"), @r"
        On b, dns.token is missing.
        The first deployment has not applied all of your site file, and the firewall is off. Run `stead deploy` again, or `stead apply` with that file.
        Service web fails on b (status 404).
        ");
        insta::assert_snapshot!(doctor.todo.join("\n"), @r"
        On b, dns.token is missing.
        The first deployment has not applied all of your site file, and the firewall is off. Run `stead deploy` again, or `stead apply` with that file.
        Service web fails on b (status 404).
        ");
    }

    #[test]
    fn whatever_degrades_status_also_fails_doctor_and_away() {
        let mut degraded = 0;
        for (name, answers) in sample::all() {
            let agreement = Agreement::of(&answers);
            let faults = view::faults(&agreement);
            assert_eq!(view::mesh(&agreement).health == Health::Ok, faults.is_empty(), "{name}");
            let doctor = diagnose(&agreement, &Evidence::default(), None).unwrap();
            let away = away::judge(&agreement, BTreeMap::new(), sample::three_weeks()).to_json();
            for fault in &faults {
                assert!(!doctor.sound && doctor.todo.contains(&fault.line()), "{name}: {fault:?}");
                let blocks = |item: &serde_json::Value| item["text"] == fault.text && item["blocks"] == true;
                assert!(away["findings"].as_array().unwrap().iter().any(blocks), "{name}: {fault:?}");
                assert_eq!(away["ready"], false, "{name}");
            }
            degraded += usize::from(!faults.is_empty());
        }
        assert_eq!(degraded, sample::all().len() - 3, "all but the healthy, the poor and the refused one");
    }

    #[test]
    fn the_json_of_doctor_keeps_its_shape() {
        let answers = sample::poor();
        let shown = diagnose(&Agreement::of(&answers), &Evidence::default(), Some("b")).unwrap();
        insta::assert_snapshot!(format!("{:#}", shown.to_json()));
    }
}
