//! A host on the servers' Ethernet impersonates them. Whatever it serves in their name and whichever packets
//! it drops, no honest node is isolated and the site stays up.

use stead_proto::id::NodeId;
use stead_proto::isolation::{Accusation, EvidenceKind, Probe, Sanction, Subject};
use stead_proto::mesh::Event;
use stead_proto::message::Message;
use stead_proto::outside::Front;
use stead_test_needs::is_long_run;

use crate::external_checks::{NEW, demoted, known};
use crate::isolation::{others, refused_by};
use crate::world::{World, key};

/// Shows all peers a wrong host key and a wrong page for `victim`.
fn frame(world: &mut World, victim: NodeId) {
    world.outside.host_keys.insert(victim, NEW);
    world.outside.fronts.insert((victim, 80), Front::Other("status 404".into()));
}

/// Runs for `ms` and returns how long the endpoint was not served.
fn unserved_ms(world: &mut World, ms: u64) -> u64 {
    let mut unserved = 0;
    for _ in 0..ms / 20 {
        world.run_ms(20);
        unserved += if world.holders().is_empty() { 20 } else { 0 };
    }
    unserved
}

#[test]
fn impersonating_a_partitioned_server_does_not_isolate_it() {
    for nodes in [3, 5] {
        let (mut world, victim) = known(nodes);
        frame(&mut world, victim);
        world.isolate(victim, true);
        world.run_ms(300_000);
        assert_eq!(refused_by(&world, victim), [], "n = {nodes}");
        world.isolate(victim, false);
        world.run_ms(10_000);
        assert_eq!(refused_by(&world, victim), [], "n = {nodes}: the victim was up throughout");
    }
}

/// Lease messages are small and reports are large, so dropping large packets makes a node look silent.
#[test]
fn impersonating_a_server_and_dropping_its_reports_does_not_isolate_it() {
    for nodes in [3, 5] {
        let (mut world, victim) = known(nodes);
        frame(&mut world, victim);
        world.net.mute.insert(victim);
        world.run_ms(200_000);
        assert_eq!(refused_by(&world, victim), [], "n = {nodes}");
        assert!(demoted(&world, victim), "n = {nodes}: peers cannot verify what it serves");
    }
}

#[test]
fn impersonating_each_server_in_turn_does_not_take_the_site_down() {
    for nodes in if is_long_run() { 3..=5 } else { 3..=3 } {
        let (mut world, first) = known(nodes);
        for victim in [first].into_iter().chain(others(&world, first)) {
            frame(&mut world, victim);
            let unserved = unserved_ms(&mut world, 90_000);
            assert!(unserved <= 500, "n = {nodes}, {victim}: not served for {unserved} ms");
        }
        let unserved = unserved_ms(&mut world, 900_000);
        assert!(unserved <= 500, "n = {nodes}: not served for {unserved} ms");
        assert!(others(&world, NodeId(0)).iter().all(|node| refused_by(&world, *node).is_empty()));
    }
}

#[test]
fn impersonation_with_false_accusations_does_not_take_the_site_down() {
    let (mut world, _) = known(3);
    let liar = NodeId(3);
    // The liar grants no lease and follows no leader.
    world.net.deaf.insert(liar);
    let honest = [NodeId(1), NodeId(2)];
    world.until_served(Some(liar), 5_000);
    for victim in honest {
        frame(&mut world, victim);
    }
    let mut unserved = 0;
    for _ in 0..300 {
        for victim in honest {
            accuse(&mut world, liar, victim);
        }
        unserved += unserved_ms(&mut world, 1_000);
    }
    assert!(unserved <= 2_000, "not served for {unserved} ms: {:#?}", world.explain());
    assert!(honest.iter().all(|node| refused_by(&world, *node).is_empty()));
}

#[test]
fn the_last_server_whose_site_works_goes_on_serving_it() {
    let (mut world, holder) = known(3);
    for other in others(&world, holder) {
        world.service(other, false);
    }
    world.run_ms(5_000);
    assert_eq!(world.holders(), [holder]);
    frame(&mut world, holder);
    let unserved = unserved_ms(&mut world, 120_000);
    assert!(demoted(&world, holder));
    assert_eq!((world.holders(), unserved), (vec![holder], 0), "the others have only the holding page");
    // Another node takes over as soon as it is healthy.
    let next = others(&world, holder)[0];
    world.service(next, true);
    assert_eq!(world.until_served(Some(holder), 3_000).0, next);
    // If that node dies, the demoted one serves as a last resort.
    world.crash(next);
    assert_eq!(world.until_served(Some(next), 5_000).0, holder);
}

/// A member replays an honest node's old accusation together with its own from the same time.
#[test]
fn replaying_an_old_accusation_demotes_no_node() {
    let (mut world, victim) = known(3);
    let [witness, liar] = others(&world, victim)[..] else { panic!("three nodes") };
    let then = [witness, liar].map(|by| word(&world, by, victim, Sanction::Demote));
    world.run_ms(600_000);
    for _ in 0..60 {
        for bytes in &then {
            world.push(world.now, victim, Event::Datagram { from: liar, bytes: bytes.clone() });
        }
        world.run_ms(500);
        assert_eq!(world.holders(), [victim]);
    }
}

fn word(world: &World, by: NodeId, victim: NodeId, sanction: Sanction) -> Vec<u8> {
    let accusation = Accusation {
        subject: Subject { node: victim, key: key(victim.0 as u8).public() },
        sanction,
        electorate: 0,
        by,
        grounds: vec![EvidenceKind::Probed(Probe::HostKey), EvidenceKind::Probed(Probe::Content)],
        unix_ms: world.now.as_ns() / 1_000_000,
        heard: None,
    };
    Message::Testimony(key(by.0 as u8).sign(world.cluster, &accusation).unwrap()).encode().unwrap()
}

/// Sends the liar's accusations against `victim`, for both sanctions, to all other nodes.
fn accuse(world: &mut World, liar: NodeId, victim: NodeId) {
    for sanction in [Sanction::Isolate, Sanction::Demote] {
        let bytes = word(world, liar, victim, sanction);
        for to in others(world, liar) {
            world.push(world.now, to, Event::Datagram { from: liar, bytes: bytes.clone() });
        }
    }
}
