//! Where the site goes when a server's files are not to be trusted.

use crate::isolation::others;
use crate::rebuilds::change_site;
use crate::world::{World, settled, www};
use stead_proto::features::files::FilesSeen;
use stead_proto::features::files::spec::{FilesKind, FilesSpec, Intake};
use stead_proto::id::{Name, NodeId};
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
