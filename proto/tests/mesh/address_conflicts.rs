//! An endpoint gets a new address that another host already uses.

use stead_proto::mesh::{Event, Uplink};
use stead_proto::order::Act;

use crate::world::{World, genesis, www};

const OLD: &str = "192.0.2.10";
const NEW: &str = "192.0.2.99";
const OTHER_HOST: Option<&str> = Some("02:00:00:00:00:01");

#[test]
fn a_probe_result_that_arrives_before_the_new_site_does_not_free_the_address() {
    let mut world = serving_the_old_address();
    probed(&mut world, NEW, OTHER_HOST);
    // Reports of the holder arrive meanwhile.
    world.run_ms(500);
    change_address(&mut world);
    assert_served_only_once_free(&mut world);
}

#[test]
fn a_holder_that_learns_the_new_address_and_its_plan_together_waits_for_the_probe() {
    let mut world = serving_the_old_address();
    let holder = world.holders()[0];
    world.leader = world.nodes.keys().copied().find(|node| *node != holder);
    world.lagging.insert(holder);
    change_address(&mut world);
    world.run_ms(50);
    world.lagging.clear();
    world.publish();
    assert_served_only_once_free(&mut world);
}

fn serving_the_old_address() -> World {
    let mut world = World::start(3);
    world.uplink = Uplink::ProbeFirst;
    for id in world.nodes.keys().copied().collect::<Vec<_>>() {
        world.crash(id);
        world.boot(id);
    }
    probed(&mut world, OLD, None);
    world.run_ms(15_000);
    assert_eq!(world.holders().len(), 1);
    world
}

fn probed(world: &mut World, address: &str, mac: Option<&str>) {
    for id in world.nodes.keys().copied().collect::<Vec<_>>() {
        let (address, taken) = (address.parse().unwrap(), mac.map(Into::into));
        world.push(world.now, id, Event::Probed { endpoint: www(), address, taken });
    }
}

fn change_address(world: &mut World) {
    let mut site = genesis(3).site;
    site.endpoints.get_mut(&www()).unwrap().address = NEW.parse().unwrap();
    world.order(Act::Apply { base: 1, site: Box::new(site), text: String::new() });
}

fn assert_served_only_once_free(world: &mut World) {
    for _ in 0..300 {
        world.run_ms(10);
        assert_eq!(world.holders(), []);
    }
    probed(world, NEW, None);
    world.run_ms(5_000);
    assert_eq!(world.holders().len(), 1);
}
