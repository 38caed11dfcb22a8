//! A holder with a SQLite database sends its last changes before it releases the lease.

use crate::isolation::others;
use crate::jobs::run_until;
use crate::rebuilds::change_site;
use crate::world::{World, member, settled_at, www};
use stead_proto::codec::versions::MeshVersion;
use stead_proto::features::files::spec::{FilesKind, FilesSpec, Intake};
use stead_proto::id::NodeId;
use stead_proto::mesh::{Event, Observation};
use stead_proto::order::Act;

/// Returns the holder and its successor.
fn with_sqlite(version: MeshVersion) -> (World, NodeId, NodeId) {
    let (mut world, _) = settled_at(3, version);
    let holder = world.holders()[0];
    let on = world.nodes.keys().map(|node| member(node.0).name).collect();
    let spec = FilesSpec {
        intake: Intake::default(),
        kind: FilesKind::Sqlite { endpoint: www() },
        on,
        path: "/srv/db".into(),
        every_ms: 5_000,
    };
    change_site(&mut world, |site| drop(site.files.insert(www(), spec)));
    let successor = others(&world, holder)[0];
    (world, holder, successor)
}

fn pass_ms(world: &mut World, ms: u64) {
    run_until(world, ms, None, |_| false);
}

#[test]
fn nobody_serves_until_the_successor_has_the_last_changes() {
    let causes: [fn(&mut World, NodeId, NodeId); 4] = [
        |world, _, to| world.order(Act::Move { endpoint: www(), to }),
        |world, node, _| world.order(Act::Drain { node, drained: true }),
        |world, holder, _| world.service(holder, false),
        |world, holder, _| world.handle(holder, Event::Stop),
    ];
    for (number, cause) in causes.into_iter().enumerate() {
        let (mut world, holder, successor) = with_sqlite(MeshVersion::NEWEST);
        cause(&mut world, holder, successor);
        run_until(&mut world, 2_000, Some(holder), |_| false);
        assert!(world.node(holder).decided.handovers.is_empty(), "cause {number}: a job still runs");
        pass_ms(&mut world, 5_000);
        assert_eq!(world.holders(), [], "cause {number}");
        let handover = world.node(holder).decided.handovers[&www()];
        world.handle(holder, Observation::Sent { name: www(), begun: handover.begun }.into());
        assert_eq!(
            (world.until_served(Some(holder), 50).0, handover.to),
            (successor, successor),
            "cause {number}"
        );
    }
}

#[test]
fn the_holder_serves_again_if_its_successor_is_lost() {
    let (mut world, holder, to) = with_sqlite(MeshVersion::NEWEST);
    world.order(Act::Move { endpoint: www(), to });
    pass_ms(&mut world, 1_000);
    world.crash(to);
    pass_ms(&mut world, 3_000);
    assert_eq!((world.holders(), world.node(holder).decided.handovers.len()), (vec![holder], 0));
}

#[test]
fn a_handover_that_does_not_end_and_one_in_an_earlier_version_move_the_site_anyhow() {
    for (version, ms) in [(MeshVersion::NEWEST, 29_000), (MeshVersion(10), 200)] {
        let (mut world, _, to) = with_sqlite(version);
        world.order(Act::Move { endpoint: www(), to });
        pass_ms(&mut world, ms);
        assert_eq!(world.holders().is_empty(), version == MeshVersion::NEWEST);
        pass_ms(&mut world, 2_000);
        assert_eq!(world.holders(), [to]);
    }
}

#[test]
fn a_job_that_is_never_seen_to_stop_does_not_hold_the_changes_back() {
    let (mut world, holder, to) = with_sqlite(MeshVersion::NEWEST);
    world.order(Act::Move { endpoint: www(), to });
    run_until(&mut world, 9_000, Some(holder), |_| false);
    assert_eq!(world.node(holder).decided.handovers.len(), 1);
}
