//! A node that reports its own flood is isolated by all others, whether it is a follower, holder or leader.

use stead_proto::detect::{Detector, Level};
use stead_proto::flood::monitor::{Flood, InSeen, ThrottleState, TrafficSeen};
use stead_proto::id::NodeId;
use stead_proto::incident::IncidentKind;
use stead_proto::isolation::{Accusation, EvidenceKind, Sanction, Subject};
use stead_proto::mesh::{Event, Now};
use stead_proto::message::Message;
use stead_proto::order::Act;
use stead_proto::roster::{Member, Role};
use stead_proto::seed::Seed;
use stead_proto::state::Authority;

use crate::world::{World, home, key, member, settled, without_auto_isolation};

/// The kernel does not hold it, so it is no case for a quarantine.
pub(crate) fn flooding() -> TrafficSeen {
    let flood = Flood {
        worst: Level::Convict,
        detectors: vec![Detector::Provenance],
        peak: 900,
        sent: 900,
        ..Flood::default()
    };
    TrafficSeen { posture: ThrottleState::Unlimited, flood: Some(flood), ..TrafficSeen::default() }
}

pub(crate) fn flood(world: &mut World, node: NodeId, seen: &TrafficSeen) {
    world.push(world.now, node, Event::Traffic { seen: Box::new(seen.clone()), urgent: true });
}

pub(crate) fn others(world: &World, than: NodeId) -> Vec<NodeId> {
    world.nodes.keys().copied().filter(|node| *node != than).collect()
}

#[track_caller]
pub(crate) fn refused_by(world: &World, node: NodeId) -> Vec<NodeId> {
    others(world, node)
        .into_iter()
        .filter(|other| world.nodes[other].decided.refused.contains(&node))
        .collect()
}

/// Runs until all others refuse `node`, and returns the elapsed milliseconds.
#[track_caller]
pub(crate) fn until_refused(world: &mut World, node: NodeId, within_ms: u64) -> u64 {
    let start = world.now;
    while refused_by(world, node).len() < others(world, node).len() {
        world.run_ms(10);
        let ms = world.now.since(start).as_ms();
        assert!(ms < within_ms, "only {:?} refuse {node} after {ms} ms", refused_by(world, node));
    }
    world.now.since(start).as_ms()
}

#[test]
fn a_node_that_reports_its_own_flood_is_isolated_in_any_role() {
    for nodes in [3, 4, 5, 7] {
        for role in 0..3 {
            let (mut world, holder) = settled(nodes);
            let leader = world.leader.unwrap();
            let bad = match role {
                0 => holder,
                1 => leader,
                _ => *others(&world, holder).iter().find(|node| **node != leader).unwrap(),
            };
            // Like a compromised node, it ignores accusations.
            world.net.deaf.insert(bad);
            flood(&mut world, bad, &flooding());
            let ms = until_refused(&mut world, bad, 2_000);
            assert!(ms >= 1_000, "n = {nodes}: isolated after a self-report of only {ms} ms");
            world.until_served(Some(bad), 1_000);
            world.run_ms(12_000);
            assert_ne!(world.leader, Some(bad), "n = {nodes}: its followers have left it");
            let state = world.state_at(world.log.len());
            let isolation = &state.isolations[&bad];
            assert!(matches!(isolation.by, Authority::Peers(_)), "{isolation:?}");
            assert!(!state.config.voters.contains(&bad), "n = {nodes}: {:?}", state.config);
            assert!(!state.candidates().contains(&bad));
            let told = state.incidents.open(&IncidentKind::Isolated(bad)).expect("an incident");
            assert!(
                told.lines.iter().any(|line| line.to_string().contains("its own report proves")),
                "{told:#?}"
            );
            assert_eq!(state.isolations.len(), 1);
        }
    }
}

#[test]
fn a_cooperative_node_stops_serving_and_isolates_itself() {
    let (mut world, holder) = settled(3);
    flood(&mut world, holder, &flooding());
    until_refused(&mut world, holder, 2_000);
    world.run_ms(50);
    assert!(world.nodes[&holder].decided.is_isolated);
    assert!(!world.nodes[&holder].mesh.as_ref().unwrap().has_stopped(), "its agent must go on");
    let status = world.nodes[&holder].mesh.as_ref().unwrap().status(Now { at: world.now, unix_ms: 0 }, "");
    assert!(status.waiting.unwrap().contains("isolated by its peers"));
    // Peers ignore its release, so their promises have to expire.
    world.until_served(Some(holder), 500);
}

#[test]
fn floods_forged_from_honest_nodes_do_not_prevent_an_isolation() {
    let (mut world, bad) = settled(3);
    let [one, other] = others(&world, bad)[..] else { panic!("three nodes") };
    for (node, from) in [(one, other), (other, one)] {
        let inbound = InSeen { member: Some((home(from), 9_000)), ..InSeen::default() };
        flood(&mut world, node, &TrafficSeen { inbound, ..TrafficSeen::default() });
    }
    world.run_ms(1_000);
    world.net.deaf.insert(bad);
    flood(&mut world, bad, &flooding());
    until_refused(&mut world, bad, 3_000);
    assert_eq!((refused_by(&world, one), refused_by(&world, other)), (vec![], vec![]));
}

#[test]
fn a_brief_flood_isolates_no_node() {
    let (mut world, _) = settled(3);
    let bad = NodeId(2);
    for _ in 0..5 {
        flood(&mut world, bad, &flooding());
        world.run_ms(800);
        flood(&mut world, bad, &TrafficSeen::default());
        world.run_ms(2_000);
    }
    assert_eq!(refused_by(&world, bad), []);
    assert!(world.state_at(world.log.len()).isolations.is_empty());
}

#[test]
fn a_self_report_from_another_address_does_not_isolate() {
    let (mut world, holder) = settled(3);
    world.net.elsewhere.insert(holder, "203.0.113.9".parse().unwrap());
    flood(&mut world, holder, &flooding());
    world.run_ms(10_000);
    assert_eq!(refused_by(&world, holder), []);
    // The only effect is a temporary demotion of the key's owner.
    assert_ne!(world.holders(), [holder]);
    let other = others(&world, holder)[0];
    let status = world.nodes[&other].mesh.as_ref().unwrap().status(Now { at: world.now, unix_ms: 0 }, "");
    assert!(status.cases.iter().any(|case| case.subject == holder && case.demoted), "{:?}", status.cases);
}

#[test]
fn an_isolation_reaches_absent_nodes_and_survives_restarts() {
    let (mut world, _) = settled(5);
    let (bad, away) = (NodeId(2), NodeId(5));
    world.net.deaf.insert(bad);
    world.isolate(away, true);
    world.run_ms(2_000);
    flood(&mut world, bad, &flooding());
    world.run_ms(3_000);
    assert_eq!(refused_by(&world, bad), [NodeId(1), NodeId(3), NodeId(4)]);
    world.isolate(away, false);
    until_refused(&mut world, bad, 2_000);
    let back = NodeId(3);
    let [kept] = &world.nodes[&back].store.isolations[..] else { panic!("one conviction") };
    let [confession] = &kept.evidence[..] else { panic!("expected one self-report as evidence") };
    assert!(confession.verify(world.cluster).is_ok_and(|report| report.from == bad));
    world.crash(back);
    world.run_ms(500);
    // It has lost its log, so the stored certificate is all that it has.
    world.node(back).applied = 0;
    world.net.cut.extend(others(&world, back).into_iter().flat_map(|other| [(other, back), (back, other)]));
    world.boot(back);
    world.run_ms(10);
    assert!(world.nodes[&back].decided.refused.contains(&bad));
}

#[test]
fn a_node_that_lost_its_certificate_gets_it_from_peers() {
    let (mut world, _) = settled(3);
    let bad = world.leader.unwrap();
    let [_, forgets] = others(&world, bad)[..] else { panic!("three nodes") };
    world.net.deaf.insert(bad);
    flood(&mut world, bad, &flooding());
    until_refused(&mut world, bad, 2_000);
    // The isolation is not in the log yet, a power loss destroys the stored certificate, and the flood ends.
    world.crash(forgets);
    world.node(forgets).store.isolations.clear();
    flood(&mut world, bad, &TrafficSeen::default());
    world.run_ms(5_000);
    world.boot(forgets);
    until_refused(&mut world, bad, 3_000);
}

#[test]
fn an_isolated_node_forwards_its_certificate_to_its_accusers() {
    let (mut world, _) = settled(3);
    let bad = NodeId(2);
    // Only the accused hears both of the others.
    let [one, other] = others(&world, bad)[..] else { panic!("three nodes") };
    world.net.cut.extend([(one, other), (other, one)]);
    flood(&mut world, bad, &flooding());
    until_refused(&mut world, bad, 3_000);
    assert!(world.nodes[&bad].decided.is_isolated);
}

#[test]
fn after_an_isolated_node_is_removed_another_can_be_isolated() {
    let (mut world, _) = settled(3);
    world.net.deaf.insert(NodeId(3));
    flood(&mut world, NodeId(3), &flooding());
    until_refused(&mut world, NodeId(3), 2_000);
    world.run_ms(15_000);
    world.order(Act::SetRole { node: NodeId(3), role: Role::Learner });
    world.run_ms(1_000);
    world.order(Act::Remove(NodeId(3)));
    world.crash(NodeId(3));
    world.run_ms(1_000);
    assert!(world.state_at(world.log.len()).isolations.is_empty());
    let reports = |world: &World| world.net.reports;
    let before = reports(&world);
    world.run_ms(10_000);
    assert!(reports(&world) - before <= 2 * 25, "{} reports in ten seconds", reports(&world) - before);
    // Two voters cannot form an isolation quorum. With a third they can again.
    let newcomer = Member { id: NodeId(4), name: "n4".parse().unwrap(), key: key(4).public(), ..member(4) };
    world.order(Act::Admit(Box::new(newcomer)));
    world.join(NodeId(4), Some(Seed::of(&world.state_at(world.log.len()), 1)));
    world.run_ms(60_000);
    world.net.deaf.insert(NodeId(4));
    flood(&mut world, NodeId(4), &flooding());
    world.run_ms(3_000);
    let refusing = [NodeId(1), NodeId(2)].map(|node| world.nodes[&node].decided.refused.contains(&NodeId(4)));
    assert_eq!(refusing, [true, true]);
}

#[test]
fn self_reports_of_dead_nodes_expire() {
    let (mut world, _) = settled(5);
    for dead in [4, 5] {
        flood(&mut world, NodeId(dead), &flooding());
        world.run_ms(300);
        world.crash(NodeId(dead));
    }
    world.run_ms(20_000);
    world.net.deaf.insert(NodeId(3));
    flood(&mut world, NodeId(3), &flooding());
    world.run_ms(3_000);
    // Two accusers of five cannot isolate a node, but they do open a case.
    let status = world.nodes[&NodeId(1)].mesh.as_ref().unwrap().status(Now { at: world.now, unix_ms: 0 }, "");
    assert!(status.cases.iter().any(|case| case.subject == NodeId(3)), "{:?}", status.cases);
}

#[test]
fn no_node_is_isolated_if_the_policy_forbids_it() {
    let (mut world, _) = without_auto_isolation(3);
    flood(&mut world, NodeId(2), &flooding());
    world.run_ms(10_000);
    assert_eq!(refused_by(&world, NodeId(2)), []);
}

#[test]
fn an_operator_can_isolate_a_node_but_not_a_majority() {
    let (mut world, _) = settled(3);
    let isolate = |node| Act::Isolate { node: NodeId(node), reason: "it mines coins".into() };
    world.net.deaf.insert(NodeId(3));
    world.order(isolate(3));
    until_refused(&mut world, NodeId(3), 1_000);
    world.order(isolate(2));
    world.run_ms(1_000);
    assert_eq!(refused_by(&world, NodeId(2)), [], "one of three would be left");
    let state = world.state_at(world.log.len());
    world.order(Act::SetRole { node: NodeId(3), role: Role::Learner });
    world.run_ms(10_000);
    world.order(Act::Remove(NodeId(3)));
    let gone = world.state_at(world.log.len());
    assert!(gone.isolations.is_empty() && !gone.members.contains_key(&NodeId(3)), "{:?}", gone.isolations);
    assert!(gone.former_keys.contains(&key(3).public()), "its key is never admitted again");
    assert!(
        matches!(&state.isolations[&NodeId(3)].by, Authority::Operator { reason, .. } if reason == "it mines coins")
    );
}

#[test]
fn one_liar_cannot_isolate_a_node() {
    let (mut world, _) = settled(3);
    let (liar, victim) = (NodeId(3), NodeId(2));
    let spent = |world: &World| world.log.len();
    let before = spent(&world);
    for round in 0..2_000_u64 {
        let accusation = Accusation {
            subject: Subject { node: victim, key: key(2).public() },
            sanction: if round.is_multiple_of(2) { Sanction::Isolate } else { Sanction::Demote },
            electorate: 0,
            by: liar,
            grounds: vec![EvidenceKind::Confession { report: [7; 32] }, EvidenceKind::AtHome],
            unix_ms: world.now.as_ns() / 1_000_000 + round,
            heard: None,
        };
        let signed = key(3).sign(world.cluster, &accusation).unwrap();
        let bytes = Message::Testimony(signed).encode().unwrap();
        for to in [NodeId(1), victim] {
            world.push(world.now, to, Event::Datagram { from: liar, bytes: bytes.clone() });
        }
        world.run_ms(5);
    }
    world.run_ms(5_000);
    assert_eq!((refused_by(&world, victim), refused_by(&world, NodeId(1))), (vec![], vec![]));
    assert_eq!(spent(&world), before, "false accusations must not reach the log");
    assert_eq!(home(victim).to_string(), "198.51.100.2");
}
