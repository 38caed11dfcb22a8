//! When the mesh lets a copy replace a primary, and whose requests it commits. The tests stand in for the keepers.

use crate::isolation::{flood, flooding, others, until_refused};
use crate::rebuilds::change_site;
use crate::restart::shut_down;
use crate::world::{World, key, member, settled, www};
use stead_proto::features::database::spec::{Alone, DatabaseSpec, Installation};
use stead_proto::features::database::{
    Change, DatabaseSeen, DatabasesSeen, Position, Record, Request, Stage,
};
use stead_proto::features::placement::spec::Patience;
use stead_proto::id::{Name, NodeId};
use stead_proto::incident::IncidentKind;
use stead_proto::mesh::{Event, Observation};
use stead_proto::order::Act;
use stead_proto::what_if::SimulatedMesh;

pub(crate) const FLOOR: Position = Position { timeline: 1, lsn: 100 };
pub(crate) const LATER: Position = Position { timeline: 1, lsn: 200 };

#[test]
fn a_copy_takes_over_together_with_the_endpoint() {
    let (mut world, [primary, copy, _]) = protected(false);
    assert_eq!(world.holders(), [primary]);
    world.crash(primary);
    world.run_ms(700);
    assert_eq!((record(&world).primary, record(&world).synced.len()), (copy, 0));
}

#[test]
fn without_the_relay_the_database_stays_while_the_agent_of_the_holder_restarts() {
    let (mut world, [primary, copy, _]) = protected(false);
    change_site(&mut world, |site| {
        site.placement.entry(www()).or_default().patience = Some(Patience::Ms(20_000));
        site.databases.values_mut().for_each(|spec| spec.is_direct = true);
    });
    assert!(world.state_at(world.log.len()).site.databases[&name()].is_direct);

    shut_down(&mut world, primary, Event::Restart);
    world.run_ms(2_800);
    assert_eq!((world.holders(), record(&world).primary), ([primary].into(), primary));

    // It does not return.
    world.run_ms(700);
    assert_eq!((world.holders(), record(&world).primary), ([copy].into(), copy));
}

#[test]
fn a_primary_in_quarantine_is_replaced_and_a_copy_in_quarantine_replaces_none() {
    let (mut world, [primary, copy, _]) = protected(false);
    crate::quarantine::scan(&mut world, primary);
    assert_eq!(record(&world).primary, primary, "it may hand over by itself");
    world.run_ms(15_000);
    assert_eq!(record(&world).primary, copy);

    let (mut world, [primary, copy, _]) = protected(false);
    crate::quarantine::scan(&mut world, copy);
    world.crash(primary);
    world.run_ms(5_000);
    assert_eq!(record(&world).primary, primary);
}

#[test]
fn during_an_absence_the_best_copy_replaces_an_isolated_primary_that_has_dropped_it() {
    let (mut world, [primary, copy, other]) = protected(false);
    tell(&mut world, primary, LATER, Some(Change::Shrink([copy].into())));
    tell(&mut world, other, FLOOR, None);
    tell(&mut world, copy, LATER, None);
    flood(&mut world, primary, &flooding());
    until_refused(&mut world, primary, 3_000);
    world.run_ms(35_000);
    assert_eq!(record(&world).primary, primary, "the operator decides while he is there");
    world.order(Act::Away(Some(world.now.as_ns() / 1_000_000 + 600_000)));
    world.run_ms(3_000);
    assert_eq!(record(&world).primary, copy);
}

#[test]
fn a_leader_that_withholds_a_change_of_a_database_is_replaced() {
    let (mut world, [primary, copy, _]) = protected(false);
    let leader = world.leader.unwrap();
    world.censors.insert(leader);
    tell(&mut world, primary, LATER, Some(Change::Shrink([copy].into())));
    world.run_ms(8_000);
    assert!(world.leader != Some(leader) && record(&world).synced.is_empty(), "{:?}", record(&world));
}

#[test]
fn a_leader_that_the_primary_does_not_hear_steps_down() {
    let (mut world, [primary, ..]) = protected(false);
    let leader = world.leader.unwrap();
    world.net.cut.insert((leader, primary));
    world.run_ms(10_000);
    assert!(world.leader.is_some_and(|next| next != leader), "{:?}", world.leader);
}

#[test]
fn a_copy_that_alone_has_lost_the_primary_does_not_take_over() {
    let (mut world, [primary, copy, _]) = protected(false);
    world.net.cut.extend([(primary, copy), (copy, primary)]);
    world.run_ms(10_000);
    assert_eq!(record(&world).primary, primary);
}

#[test]
fn a_copy_behind_what_the_primary_saw_on_it_is_not_promoted() {
    let (mut world, [primary, copy, _]) = protected(false);
    tell(&mut world, copy, FLOOR, Some(Change::Promote));
    world.crash(primary);
    world.run_ms(10_000);
    let state = world.state_at(world.log.len());
    assert!(state.incidents.open(&IncidentKind::DatabaseDown(name())).is_some());
    assert_eq!(record(&world).primary, primary);
    tell(&mut world, copy, LATER, Some(Change::Promote));
    world.run_ms(1_200);
    assert_eq!(record(&world).primary, copy);
}

#[test]
fn only_the_primary_changes_the_synchronous_copies_and_only_those_take_over() {
    let (mut world, [primary, copy, other]) = protected(false);
    let before = record(&world);
    tell(&mut world, other, LATER, Some(Change::Grow { node: other, floor: FLOOR }));
    tell(&mut world, copy, LATER, Some(Change::Shrink([copy].into())));
    tell(&mut world, other, LATER, Some(Change::Adopt { system_id: 8 }));
    tell(&mut world, other, LATER, Some(Change::Promote));
    world.crash(primary);
    world.run_ms(10_000);
    assert_eq!(record(&world), before);
}

#[test]
fn an_offer_from_outside_the_synchronous_copies_does_not_hide_that_the_database_is_down() {
    let (mut world, [primary, copy, other]) = protected(false);
    tell(&mut world, copy, FLOOR, Some(Change::Promote));
    tell(&mut world, other, LATER, Some(Change::Promote));
    world.crash(primary);
    world.run_ms(10_000);
    assert!(world.state_at(world.log.len()).incidents.open(&IncidentKind::DatabaseDown(name())).is_some());
}

#[test]
fn a_primary_that_cannot_find_postgresql_is_replaced() {
    let (mut world, [primary, copy, _]) = protected(false);
    let seen = DatabaseSeen::not_found(primary, Some(&record(&world)), "no such directory");
    report(&mut world, primary, seen);
    assert_eq!(record(&world).primary, copy);
}

#[test]
fn what_if_predicts_a_takeover_only_by_a_synchronous_copy_with_a_majority() {
    let (mut world, [primary, copy, other]) = protected(false);
    let predict = |world: &World, lost: &[NodeId]| {
        let now = stead_proto::mesh::Now { at: world.now, unix_ms: 0 };
        let own = |node| (node, world.nodes[&node].mesh.as_ref().unwrap().status(now, "").own);
        let reports = [primary, copy, other].map(own);
        let mut mesh = SimulatedMesh::of(&world.state_at(world.log.len()), reports.into());
        mesh.lose(&lost.iter().copied().collect());
        (mesh.outlook().databases[&name()], mesh.outlook().spare)
    };
    assert_eq!([predict(&world, &[]), predict(&world, &[primary])], [(Some(primary), 1), (Some(copy), 0)]);
    assert_eq!([predict(&world, &[primary, other]), predict(&world, &[copy, other])], [(None, 0); 2]);
    tell(&mut world, primary, LATER, Some(Change::Shrink([copy].into())));
    assert_eq!([predict(&world, &[]), predict(&world, &[primary])], [(Some(primary), 0), (None, 0)]);
}

#[test]
fn an_isolated_primary_is_replaced() {
    let (mut world, [primary, copy, _]) = protected(false);
    world.order(Act::Isolate { node: primary, reason: "hostile".into() });
    world.run_ms(300);
    assert_eq!(record(&world).primary, copy);
}

#[test]
fn a_primary_does_not_stay_the_leader() {
    let (mut world, [primary, ..]) = protected(true);
    world.run_ms(11_000);
    assert!(world.nodes[&primary].decided.rejected_leaders.contains(&primary));
}

#[test]
fn a_primary_with_new_data_has_its_copies_set_theirs_aside_unless_it_is_in_quarantine() {
    let (mut world, [primary, copy, other]) = protected(false);
    tell(&mut world, primary, FLOOR, Some(Change::Adopt { system_id: 8 }));
    let new = record(&world);
    assert_eq!((new.primary, new.system_id, new.epoch_min), (primary, 8, new.epoch));
    assert_eq!((new.synced.len(), new.replace), (0, [copy, other].into()));

    let (mut world, [primary, ..]) = protected(false);
    crate::quarantine::scan(&mut world, primary);
    tell(&mut world, primary, FLOOR, Some(Change::Adopt { system_id: 8 }));
    assert_eq!(record(&world).system_id, 7);
}

/// The primary, which holds the endpoint; its synchronous copy, which offers to take over; and another copy.
pub(crate) fn protected(primary_leads: bool) -> (World, [NodeId; 3]) {
    let (mut world, _) = settled(3);
    let leader = world.leader.unwrap();
    let primary = if primary_leads { leader } else { others(&world, leader)[0] };
    let all = [primary, others(&world, primary)[0], others(&world, primary)[1]];
    let mut state = world.state_at(world.log.len());
    let spec = DatabaseSpec {
        on: all.map(|node| member(node.0).name).into(),
        installation: Installation::Unit("postgresql@15-main".into()),
        port: 6_432,
        alone: Alone::Write,
        waits_for_primary: false,
        patience_ms: 2_000,
        endpoint: Some(www()),
        is_direct: false,
    };
    state.site.databases.insert(name(), spec);
    world.order(Act::Apply { base: state.site_version, site: Box::new(state.site), text: String::new() });
    world.run_ms(100);
    world.order(Act::Move { endpoint: www(), to: primary });
    tell(&mut world, primary, FLOOR, Some(Change::Adopt { system_id: 7 }));
    tell(&mut world, primary, FLOOR, Some(Change::Grow { node: all[1], floor: FLOOR }));
    tell(&mut world, primary, LATER, None);
    tell(&mut world, all[1], LATER, Some(Change::Promote));
    assert_eq!((record(&world).primary, record(&world).synced), (primary, [all[1]].into()));
    (world, all)
}

pub(crate) fn tell(world: &mut World, node: NodeId, at: Position, change: Option<Change>) {
    let revision = world.state_at(world.log.len()).databases.get(&name()).map_or(0, |record| record.revision);
    let request = change.map(|change| Request { revision, nonce: 1, change });
    let stage = if request.is_none() { Stage::Primary } else { Stage::Waiting };
    let seen = DatabaseSeen {
        revision,
        stage,
        position: Some(at),
        confirmed: at,
        request,
        ..DatabaseSeen::default()
    };
    report(world, node, seen);
}

pub(crate) fn report(world: &mut World, node: NodeId, seen: DatabaseSeen) {
    let (relay_key, copies) = (key(node.0 as u8).public(), [(name(), seen)].into());
    let seen = DatabasesSeen {
        relay_key,
        relay_port: 7_834,
        relay_problem: None,
        verifier: Default::default(),
        copies,
    };
    world.handle(node, Event::Observed(Observation::Databases(seen.into())));
    world.run_ms(200);
}

pub(crate) fn record(world: &World) -> Record {
    world.state_at(world.log.len()).databases[&name()].clone()
}

pub(crate) fn name() -> Name {
    "main".parse().unwrap()
}
