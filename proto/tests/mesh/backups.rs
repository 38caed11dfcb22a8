//! Who may read a database for a backup, and the incidents about backups. The tests stand in for the jobs.

use crate::databases::{name, protected};
use crate::world::{World, member};
use stead_proto::features::backup::spec::{BackupSpec, Keep, Proof};
use stead_proto::features::backup::{BackupSeen, Snapshot};
use stead_proto::id::NodeId;
use stead_proto::incident::IncidentKind;
use stead_proto::limits::BACKUP_KEEP_MS_MIN;
use stead_proto::mesh::{Event, Observation};
use stead_proto::order::Act;
use stead_proto::state::State;

#[test]
fn a_dump_comes_from_a_synchronous_copy_and_never_from_an_isolated_one() {
    let (mut world, [primary, copy, other]) = protected(false);
    back_up_on(&mut world, &[copy, other]);
    assert_eq!(state(&world).backup_sources(&name(), other), [copy, primary]);
    world.order(Act::Isolate { node: copy, reason: "hostile".into() });
    world.run_ms(300);
    assert_eq!(state(&world).backup_sources(&name(), other), [primary]);
    assert_eq!(state(&world).backup_servers(&name()), [other].into());
}

#[test]
fn only_a_lasting_problem_of_one_of_its_servers_is_an_incident() {
    let (mut world, [primary, copy, _]) = protected(false);
    back_up_on(&mut world, &[copy]);
    let failing =
        |is_lasting| BackupSeen { problem: Some("is late".into()), is_lasting, ..BackupSeen::default() };
    let newest = Some(Snapshot { id: "a".into(), unix_ms: 1, bytes: 1, from: "b".into() });
    for (node, seen, is_open) in [
        (primary, failing(true), false),
        (copy, failing(false), false),
        (copy, failing(true), true),
        (copy, BackupSeen::default(), true),
        (copy, BackupSeen { newest, ..BackupSeen::default() }, false),
    ] {
        world.handle(node, Event::Observed(Observation::Backup { name: name(), seen: seen.clone().into() }));
        world.run_ms(2_000);
        assert_eq!(has_incident(&world), is_open, "{seen:?}");
    }
}

#[test]
fn a_backup_whose_only_server_is_lost_is_an_incident() {
    let (mut world, [_, _, other]) = protected(false);
    back_up_on(&mut world, &[other]);
    world.crash(other);
    world.run_ms(20_000);
    assert!(has_incident(&world));
}

fn back_up_on(world: &mut World, nodes: &[NodeId]) {
    let (mut state, servers) = (state(world), Vec::from_iter(nodes.iter().map(|node| member(node.0).name)));
    let spec = BackupSpec {
        point_in_time_ms: 0,
        of: name(),
        proof: Proof { on: servers.clone(), at_minute: 0, database: "shop".into(), query: None, least: 1 },
        servers,
        locations: Vec::new(),
        every_ms: 3_600_000,
        keep: Keep { within_ms: BACKUP_KEEP_MS_MIN, daily: 0, monthly: 0 },
        directory: "/backups".into(),
        password_file: "/password".into(),
        credentials_file: None,
    };
    state.site.backups.insert(name(), spec);
    world.order(Act::Apply { base: state.site_version, site: Box::new(state.site), text: String::new() });
    world.run_ms(100);
}

fn has_incident(world: &World) -> bool {
    state(world).incidents.open(&IncidentKind::Backup(name())).is_some()
}

fn state(world: &World) -> State {
    world.state_at(world.log.len())
}
