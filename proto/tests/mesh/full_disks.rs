//! A full disk, which nobody may be there to free. `rebuilds` covers the server's replacement.

use crate::databases::{protected, record};
use crate::forwarding::forwarding;
use crate::hosts::state;
use crate::isolation::others;
use crate::rebuilds::{change_site, leave, report};
use crate::routing::{found_by_name, tell, unable};
use crate::world::settled;
use stead_proto::features::forwarding::Serve;
use stead_proto::incident::IncidentKind;
use stead_proto::limits::DAY_MS;
use stead_proto::mesh::{Event, Observation};
use stead_proto::report::NodeFault;

#[test]
fn a_full_primary_loses_endpoint_and_database() {
    let (mut world, [primary, copy, _]) = protected(false);
    report(&mut world, primary, Observation::FullDisk(true));
    world.run_ms(3_000);

    assert!(world.holders().len() == 1 && world.holders() != [primary]);
    assert_eq!(record(&world).primary, copy);
    assert!(state(&world).incidents.open(&IncidentKind::NodeUnwell(primary)).is_some());
    let lines = Vec::from_iter(
        state(&world).incidents.iter().flat_map(|incident| &incident.lines).map(ToString::to_string),
    );
    assert!(lines.iter().any(|line| line.contains("the disk of n") && line.contains("is full")), "{lines:?}");
}

#[test]
fn nothing_moves_to_a_server_that_is_full_too() {
    let (mut world, all @ [primary, ..]) = protected(false);
    all.into_iter().rev().for_each(|node| report(&mut world, node, Observation::FullDisk(true)));
    world.run_ms(10_000);
    assert_eq!((world.holders(), record(&world).primary), (vec![primary], primary));
}

#[test]
fn a_full_server_takes_over_last() {
    let (mut world, holder) = settled(3);
    let (full, other) = (others(&world, holder)[0], others(&world, holder)[1]);
    report(&mut world, full, Observation::FullDisk(true));
    for (failing, next) in [(holder, other), (other, full)] {
        world.service(failing, false);
        world.run_ms(3_000);
        assert_eq!(world.holders(), [next]);
    }
}

#[test]
fn a_full_holder_hands_over_to_a_server_without_a_token_only_if_it_forwards() {
    for (mut world, moves) in [(forwarding(Serve::One).0, true), (found_by_name(), false)] {
        let holder = world.holders()[0];
        others(&world, holder).into_iter().for_each(|node| tell(&mut world, node, unable()));
        report(&mut world, holder, Observation::FullDisk(true));
        world.run_ms(5_000);
        assert_eq!((world.holders().len(), world.holders() != [holder]), (1, moves));
    }
}

#[test]
fn a_voter_that_stores_nothing_loses_its_vote_until_it_has_room() {
    let (mut world, _) = settled(4);
    change_site(&mut world, |site| {
        (site.charter.demote_after_ms, site.charter.promote_after_ms) = (5_000, 1_000)
    });
    leave(&mut world, DAY_MS);
    let full = others(&world, world.leader.unwrap())[0];
    for (on, ms, votes) in [(true, 3_000, true), (true, 10_000, false), (false, 10_000, true)] {
        world.push(world.now, full, Event::Unwell { what: NodeFault::DiskFull, on });
        world.run_ms(ms);
        assert_eq!(state(&world).config.voters.contains(&full), votes, "{on} {ms}");
    }
}
