//! Where the site goes when a server's files are not to be trusted.

use crate::external_checks::told;
use crate::isolation::others;
use crate::rebuilds::change_site;
use crate::world::{World, settled, www};
use stead_proto::features::files::FilesSeen;
use stead_proto::features::files::spec::{FilesKind, FilesSpec, Intake};
use stead_proto::id::{Name, NodeId};
use stead_proto::incident::IncidentKind;
use stead_proto::mesh::{Event, Observation};

fn shop() -> Name {
    "shop".parse().unwrap()
}

fn with_database() -> (World, NodeId) {
    let (mut world, holder) = settled(3);
    let on = ["n1", "n2", "n3"].map(|name| name.parse().unwrap()).into();
    let spec = FilesSpec {
        acknowledged: Vec::new(),
        intake: Intake::default(),
        on,
        path: "/srv/shop.db".into(),
        every_ms: 5_000,
        kind: FilesKind::Sqlite { endpoint: www() },
    };
    change_site(&mut world, |site| drop(site.files.insert(shop(), spec)));
    (1..=3).for_each(|id| report(&mut world, NodeId(id), FilesSeen { files: 1, ..FilesSeen::default() }));
    (world, holder)
}

fn report(world: &mut World, node: NodeId, seen: FilesSeen) {
    world.handle(node, Event::Observed(Observation::Files { name: shop(), seen: Box::new(seen) }));
    world.run_ms(2_000);
}

#[test]
fn a_server_that_copies_nothing_takes_over_last_and_a_holder_stays() {
    let failing = FilesSeen { problem: Some("cannot copy shop".into()), ..FilesSeen::default() };
    for [stale, good] in [[0, 1], [1, 0]] {
        let (mut world, holder) = with_database();
        let (stale, good) = (others(&world, holder)[stale], others(&world, holder)[good]);
        report(&mut world, stale, failing.clone());
        report(&mut world, holder, failing.clone());
        assert_eq!(world.holders(), [holder]);
        world.crash(holder);
        assert_eq!(world.until_served(Some(holder), 3_000).0, good);
    }
}

#[test]
fn a_held_change_moves_no_healthy_site_and_a_failing_one_goes_to_a_good_copy() {
    let held = FilesSeen { files: 1, is_held: true, problem: Some("holds".into()), ..FilesSeen::default() };
    let (mut world, holder) = with_database();
    let (also_held, good) = (others(&world, holder)[0], others(&world, holder)[1]);
    report(&mut world, also_held, held.clone());
    report(&mut world, holder, held);
    assert_eq!(world.holders(), [holder]);
    world.service(holder, false);
    world.run_ms(2_000);
    assert_eq!(world.holders(), [good]);
}

#[test]
fn a_copy_that_stands_still_is_an_urgent_incident_until_it_follows_again() {
    let failing = FilesSeen { problem: Some("cannot copy shop".into()), ..FilesSeen::default() };
    // It fails, it falls behind, or its thread hangs.
    for stuck in [Some(failing), Some(behind(80_000)), None] {
        let (mut world, holder) = with_database();
        let (standby, kind) = (others(&world, holder)[0], IncidentKind::Standstill(shop()));
        follow_for(&mut world, &[1, 2, 3].map(NodeId), 75);
        assert_eq!(told(&world, &kind), None);

        if let Some(stuck) = stuck {
            report(&mut world, standby, stuck);
        }
        let following = others(&world, standby);
        follow_for(&mut world, &following, 75);
        let line = told(&world, &kind).unwrap().lines[0].to_string();
        assert!(line.contains("has not had all changes of shop for"), "{line}");

        follow_for(&mut world, &[1, 2, 3].map(NodeId), 5);
        assert_eq!(told(&world, &kind), None);
    }
}

#[test]
fn a_takeover_says_what_it_has_lost_if_its_copy_stood_still() {
    for (behind_ms, is_told) in [(3_000, false), (290_000, true)] {
        let (mut world, holder) = with_database();
        for standby in others(&world, holder) {
            report(&mut world, standby, behind(behind_ms));
        }
        world.crash(holder);
        let (successor, _) = world.until_served(Some(holder), 3_000);
        world.run_ms(5_000);
        report(&mut world, successor, behind(behind_ms));
        let line =
            told(&world, &IncidentKind::FilesLost(shop())).map(|incident| incident.lines[0].to_string());
        assert_eq!(
            line.as_ref().is_some_and(|line| line.contains("lacks the changes of up to")),
            is_told,
            "{line:?}"
        );
        assert_eq!(told(&world, &IncidentKind::Standstill(shop())), None);
    }
}

fn behind(ms: u32) -> FilesSeen {
    FilesSeen { files: 1, behind_ms: (1..=3).map(|id| (NodeId(id), ms)).collect(), ..FilesSeen::default() }
}

/// These servers keep reporting a current copy.
fn follow_for(world: &mut World, nodes: &[NodeId], seconds: u64) {
    for _ in 0..seconds / 5 {
        for node in nodes {
            let seen = Box::new(behind(2_000));
            world.handle(*node, Event::Observed(Observation::Files { name: shop(), seen }));
        }
        world.run_ms(5_000);
    }
}
