//! Rollouts of configuration files. The tests stand in for the task that installs them.

use crate::external_checks::told;
use crate::hosts::state;
use crate::rebuilds::{change_site, report};
use crate::world::{World, settled, web};
use stead_proto::features::configuration::ConfigurationSeen;
use stead_proto::features::configuration::spec::{ConfigurationSpec, File, Origin, Tree};
use stead_proto::id::NodeId;
use stead_proto::incident::IncidentKind;
use stead_proto::mesh::Observation;

fn version(number: u8) -> Tree {
    Tree::of([("site.conf".into(), File { is_executable: false, bytes: vec![number] })].into())
}

fn apply(world: &mut World, number: u8) {
    let spec = ConfigurationSpec {
        origin: Origin::default(),
        path: None,
        reload: None,
        tree: version(number).into(),
    };
    change_site(world, |site| drop(site.configuration.insert(web(), spec)));
}

/// Ends the test on the server whose turn it is, and returns that server.
fn end_test(world: &mut World, problem: Option<&str>) -> NodeId {
    let rollout = state(world).rollout(&web()).unwrap();
    let seen = ConfigurationSeen { digest: rollout.digest, problem: problem.map(Into::into) };
    report(world, rollout.trying.unwrap(), Observation::Configuration([(web(), seen)].into()));
    rollout.trying.unwrap()
}

fn servers_with(world: &World, number: u8) -> usize {
    let state = state(world);
    state
        .members
        .keys()
        .filter(|node| *state.wanted_configuration(&web(), **node).unwrap() == version(number))
        .count()
}

#[test]
fn a_version_reaches_one_server_at_a_time_and_the_holder_last() {
    let (mut world, holder) = settled(3);
    apply(&mut world, 1);
    world.run_ms(10_000);
    for servers in 1..=3 {
        assert_eq!(servers_with(&world, 1), servers);
        assert_eq!(end_test(&mut world, None) == holder, servers == 3);
    }
    assert_eq!(*state(&world).rollout(&web()).unwrap().stable, version(1));
}

#[test]
fn a_failure_returns_all_servers_to_the_last_good_version_until_another_one_works() {
    let (mut world, kind) = (settled(3).0, IncidentKind::Configuration(web()));
    apply(&mut world, 1);
    for _ in 0..3 {
        end_test(&mut world, None);
    }
    apply(&mut world, 2);
    end_test(&mut world, None);
    end_test(&mut world, Some("syntax error"));
    assert_eq!(servers_with(&world, 1), 3);
    assert!(told(&world, &kind).unwrap().lines[0].to_string().ends_with("syntax error"));
    apply(&mut world, 3);
    for _ in 0..3 {
        end_test(&mut world, None);
    }
    assert_eq!((servers_with(&world, 3), told(&world, &kind)), (3, None));
}

#[test]
fn a_server_that_falls_silent_in_its_test_stops_the_rollout_and_one_that_was_down_before_does_not() {
    let (mut world, _) = settled(3);
    apply(&mut world, 1);
    let lost = state(&world).rollout(&web()).unwrap().trying.unwrap();
    world.crash(lost);
    world.run_ms(20_000);
    assert_eq!(servers_with(&world, 1), 1);
    world.run_ms(15_000);
    assert_eq!(servers_with(&world, 1), 0);
    apply(&mut world, 2);
    assert!([(); 2].iter().all(|()| end_test(&mut world, None) != lost));
    assert_eq!(servers_with(&world, 2), 3);
}
