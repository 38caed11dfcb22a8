//! Accusations from hostile or faulty members are rejected or merged, bounded, and never counted twice.

use stead_proto::detect::{Detector, Level};
use stead_proto::flood::monitor::{Flood, ThrottleState, TrafficSeen};
use stead_proto::id::NodeId;
use stead_proto::isolation::{Accusation, EvidenceKind, Sanction, Subject};
use stead_proto::limits::LEASE_FRAME_BYTES_MAX;
use stead_proto::mesh::Event;
use stead_proto::message::Message;
use stead_proto::order::Act;
use stead_proto::roster::Role;

use crate::isolation::others;
use crate::stalled_leader::{give_order, until_led};
use crate::world::{World, key, settled};

fn flooding() -> TrafficSeen {
    let flood = Flood { worst: Level::Convict, detectors: vec![Detector::Provenance], ..Flood::default() };
    TrafficSeen { posture: ThrottleState::Unlimited, flood: Some(flood), ..TrafficSeen::default() }
}

fn flood(world: &mut World, node: NodeId) {
    world.push(world.now, node, Event::Traffic { seen: Box::new(flooding()), urgent: true });
}

fn against(world: &World, subject: u64, by: u64) -> Accusation {
    Accusation {
        subject: Subject { node: NodeId(subject), key: key(subject as u8).public() },
        sanction: Sanction::Isolate,
        electorate: world.state_at(world.log.len()).roster_index,
        by: NodeId(by),
        grounds: vec![EvidenceKind::Confession { report: [7; 32] }, EvidenceKind::AtHome],
        unix_ms: world.now.as_ns() / 1_000_000,
        heard: None,
    }
}

/// Delivers `bytes` from `from` to all other nodes.
fn bring(world: &mut World, from: u64, bytes: &[u8]) {
    let others: Vec<NodeId> = world.nodes.keys().copied().filter(|node| node.0 != from).collect();
    for to in others {
        world.push(world.now, to, Event::Datagram { from: NodeId(from), bytes: bytes.to_vec() });
    }
}

fn say(world: &mut World, from: u64, accusation: &Accusation, signer: u64) -> Vec<u8> {
    let signed = key(signer as u8).sign(world.cluster, accusation).unwrap();
    let bytes = Message::Testimony(signed).encode().unwrap();
    bring(world, from, &bytes);
    bytes
}

/// Every (observer, subject) of an isolation.
fn isolations(world: &World) -> Vec<(NodeId, NodeId)> {
    let of = |(id, node): (&NodeId, &crate::world::Node)| {
        node.decided.refused.iter().map(|subject| (*id, *subject)).collect::<Vec<_>>()
    };
    world.nodes.iter().flat_map(of).collect()
}

fn cases(world: &World, node: u64) -> usize {
    let now = stead_proto::mesh::Now { at: world.now, unix_ms: 0 };
    world.nodes[&NodeId(node)].mesh.as_ref().unwrap().status(now, "").cases.len()
}

#[test]
fn an_invalid_accusation_opens_no_case() {
    let (mut world, _) = settled(5);
    let good = against(&world, 2, 5);
    say(&mut world, 5, &good, 4);
    say(&mut world, 5, &Accusation { by: NodeId(4), ..good.clone() }, 5);
    say(&mut world, 5, &Accusation { electorate: 77, ..good.clone() }, 5);
    say(
        &mut world,
        5,
        &Accusation { subject: Subject { node: NodeId(9), key: key(9).public() }, ..good.clone() },
        5,
    );
    say(
        &mut world,
        5,
        &Accusation { subject: Subject { node: NodeId(2), key: key(3).public() }, ..good.clone() },
        5,
    );
    say(&mut world, 5, &Accusation { grounds: vec![EvidenceKind::AtHome], ..good.clone() }, 5);
    let of_itself = against(&world, 5, 5);
    say(&mut world, 5, &of_itself, 5);
    let whole = Message::Testimony(key(5).sign(world.cluster, &good).unwrap()).encode().unwrap();
    for length in 0..whole.len() {
        bring(&mut world, 5, &whole[..length]);
    }
    for place in 0..whole.len() {
        let mut bent = whole.clone();
        bent[place] ^= 1;
        bring(&mut world, 5, &bent);
        world.run_ms(30);
    }
    bring(&mut world, 5, &vec![0xff; LEASE_FRAME_BYTES_MAX]);
    world.run_ms(1_000);
    assert_eq!((1..5).map(|node| cases(&world, node)).collect::<Vec<_>>(), [0; 4]);
    // The intact accusation opens a case, but leads to no sanction.
    bring(&mut world, 5, &whole);
    world.run_ms(50);
    assert_eq!(cases(&world, 1), 1);
    for _ in 0..20 {
        bring(&mut world, 5, &whole);
        world.run_ms(500);
    }
    assert_eq!((cases(&world, 1), isolations(&world)), (1, vec![]));
}

#[test]
fn accusations_from_different_times_do_not_combine() {
    let (mut world, _) = settled(3);
    // An honest node's old, mistaken accusation is replayed together with a fresh one from a liar.
    let old = Accusation { unix_ms: 1, ..against(&world, 2, 1) };
    say(&mut world, 3, &old, 1);
    let fresh = against(&world, 2, 3);
    say(&mut world, 3, &fresh, 3);
    world.run_ms(5_000);
    assert_eq!(isolations(&world), []);
}

#[test]
fn no_node_is_isolated_without_an_isolation_quorum() {
    for (nodes, dead) in [(2, None), (3, Some(NodeId(3)))] {
        let (mut world, _) = settled(nodes);
        if let Some(dead) = dead {
            world.crash(dead);
            world.run_ms(3_000);
        }
        flood(&mut world, NodeId(2));
        world.run_ms(10_000);
        assert_eq!(isolations(&world), [], "of {nodes}");
    }
}

#[test]
fn two_flooding_nodes_are_isolated_in_a_mesh_of_seven_but_not_of_three() {
    let (mut world, _) = settled(3);
    flood(&mut world, NodeId(2));
    flood(&mut world, NodeId(3));
    world.run_ms(10_000);
    assert_eq!(isolations(&world), [], "a flooding majority indicates faulty sensors");

    let (mut world, _) = settled(7);
    for bad in [2, 3] {
        world.net.deaf.insert(NodeId(bad));
        flood(&mut world, NodeId(bad));
    }
    world.run_ms(10_000);
    for honest in [1, 4, 5, 6, 7] {
        let refused: Vec<u64> =
            world.nodes[&NodeId(honest)].decided.refused.iter().map(|node| node.0).collect();
        assert_eq!(refused, [2, 3], "node {honest}");
    }
    assert_eq!(world.state_at(world.log.len()).isolations.len(), 2);
}

#[test]
fn an_isolation_survives_a_roster_change_and_an_election() {
    let (mut world, _) = settled(5);
    let bad = world.leader.unwrap();
    world.net.deaf.insert(bad);
    flood(&mut world, bad);
    // The roster changes and the leader disappears just as the accusations are sent.
    world.run_ms(1_020);
    world.order(Act::SetRole { node: NodeId(5), role: Role::Witness });
    world.leader = None;
    world.tell_raft();
    world.run_ms(15_000);
    let honest: Vec<NodeId> = world.nodes.keys().copied().filter(|node| *node != bad).collect();
    for node in honest {
        assert!(world.nodes[&node].decided.refused.contains(&bad), "{node}");
    }
    let state = world.state_at(world.log.len());
    assert!(state.is_isolated(bad) && state.isolations.len() == 1, "{:?}", state.isolations.keys());
}

#[test]
fn accusations_by_an_isolated_node_are_ignored() {
    let (mut world, _) = settled(5);
    let bad = NodeId(5);
    world.net.deaf.insert(bad);
    flood(&mut world, bad);
    world.run_ms(15_000);
    assert_eq!(isolations(&world).len(), 4);
    let before = world.log.len();
    for subject in [1, 2, 3] {
        let lie = against(&world, subject, 5);
        let bytes = say(&mut world, 5, &lie, 5);
        // It does not count when another node forwards it either.
        bring(&mut world, 4, &bytes);
    }
    world.run_ms(5_000);
    assert_eq!(isolations(&world).len(), 4);
    assert_eq!((1..=4).map(|node| cases(&world, node)).sum::<usize>(), 0);
    assert_eq!(world.log.len(), before);
}

/// The nodes that `node` considers demoted.
fn demoted(world: &World, node: u64) -> Vec<NodeId> {
    let now = stead_proto::mesh::Now { at: world.now, unix_ms: 0 };
    let status = world.nodes[&NodeId(node)].mesh.as_ref().unwrap().status(now, "");
    status.cases.iter().filter(|case| case.demoted).map(|case| case.subject).collect()
}

#[test]
fn a_demoted_voter_gives_up_a_stalled_leader_for_one_that_stalled_earlier() {
    let (mut world, _) = settled(3);
    let first = world.leader.unwrap();
    let followers = others(&world, first);
    give_order(&mut world, &followers);
    until_led(&mut world, first, 8_000).expect("a second leader");
    let second = world.leader.unwrap();
    let third = followers.into_iter().find(|node| *node != second).unwrap();
    for by in [first.0, second.0] {
        let words = Accusation { sanction: Sanction::Demote, ..against(&world, third.0, by) };
        say(&mut world, by, &words, by);
    }
    world.run_ms(1_000);
    assert_eq!(demoted(&world, third.0), [third]);

    give_order(&mut world, &[first, third]);

    until_led(&mut world, second, 8_000).expect("a third leader");
    assert_eq!(world.leader, Some(first));
}

/// Two of five may be demoted. After two others are isolated, that would leave only one node that may lead.
#[test]
fn demotions_end_when_isolations_leave_too_few_possible_leaders() {
    let (mut world, _) = settled(5);
    for victim in [1, 2] {
        for by in (1..=5).filter(|by| *by != victim) {
            let words = Accusation { sanction: Sanction::Demote, ..against(&world, victim, by) };
            say(&mut world, by, &words, by);
        }
    }
    world.run_ms(1_000);
    assert_eq!(demoted(&world, 3), [NodeId(1), NodeId(2)]);
    for hostile in [NodeId(4), NodeId(5)] {
        flood(&mut world, hostile);
        world.run_ms(20_000);
        assert!(world.nodes[&NodeId(3)].decided.refused.contains(&hostile));
    }
    assert_eq!(demoted(&world, 3), []);
}

#[test]
fn two_of_five_demote_no_node_and_a_majority_never_demotes_all() {
    let (mut world, holder) = settled(5);
    let liars = [4, 5];
    for round in 0..40 {
        for victim in 1..=3 {
            for liar in liars {
                let words = Accusation { sanction: Sanction::Demote, ..against(&world, victim, liar) };
                say(&mut world, liar, &words, liar);
            }
        }
        world.run_ms(500);
        let demoted: Vec<NodeId> = (1..=3).flat_map(|node| demoted(&world, node)).collect();
        assert_eq!(demoted, [], "round {round}");
    }
    assert_eq!(world.holders(), [holder]);
    // Even a lying majority cannot take the site down this way: at most two nodes are demoted.
    for victim in 1..=5 {
        for liar in (1..=5).filter(|liar| *liar != victim) {
            let words = Accusation { sanction: Sanction::Demote, ..against(&world, victim, liar) };
            say(&mut world, liar, &words, liar);
        }
    }
    world.run_ms(5_000);
    world.until_served(None, 1_000);
}

/// After a partition, nodes can hold different accusations for minutes. If two each consider only themselves
/// demoted, one must still serve, and keep serving.
#[test]
fn one_of_two_nodes_that_yield_to_each_other_serves() {
    for (one, other, third) in [(1, 2, 3), (2, 3, 1), (3, 1, 2)] {
        let (mut world, _) = settled(3);
        world.net.ignores_accusations.extend([NodeId(one), NodeId(other)]);
        for (victim, liar) in [(one, other), (other, one)] {
            for by in [liar, third] {
                let words = Accusation { sanction: Sanction::Demote, ..against(&world, victim, by) };
                let signed = key(by as u8).sign(world.cluster, &words).unwrap();
                let bytes = Message::Testimony(signed).encode().unwrap();
                world.push(world.now, NodeId(victim), Event::Datagram { from: NodeId(by), bytes });
            }
        }
        world.run_ms(100);
        world.crash(NodeId(third));
        world.run_ms(20_000);
        let holders = world.holders();
        assert_eq!(holders.len(), 1, "{:#?}", world.explain());
        for _ in 0..300 {
            world.run_ms(100);
            assert_eq!(world.holders(), holders, "{:?}", world.now);
        }
    }
}

/// Otherwise each would reject the leader for a stall that the other's absence caused.
#[test]
fn a_leader_is_not_rejected_if_no_other_node_may_lead() {
    let (mut world, _) = settled(5);
    let leader = world.leader.unwrap();
    let [one, other, third, fourth] = others(&world, leader)[..] else { panic!("five nodes") };
    for victim in [one, other] {
        for by in [leader, third, fourth] {
            let words = Accusation { sanction: Sanction::Demote, ..against(&world, victim.0, by.0) };
            say(&mut world, by.0, &words, by.0);
        }
    }
    world.run_ms(500);
    world.crash(third);
    world.crash(fourth);
    world.run_ms(3_000);
    give_order(&mut world, &[one, other]);
    for _ in 0..100 {
        world.run_ms(100);
        let left = [one, other].map(|node| world.nodes[&node].decided.rejected_leaders.contains(&leader));
        assert_eq!((left, world.leader), ([false, false], Some(leader)), "{:?}", world.now);
    }
}
