//! A flood that the kernel holds costs a server only its trust, unless it lasts, returns or comes during an absence.

use crate::isolation::{flood, flooding, others, refused_by, until_refused};
use crate::world::{World, settled, www};
use stead_proto::command::Command;
use stead_proto::flood::monitor::{ThrottleState, TrafficSeen};
use stead_proto::id::NodeId;
use stead_proto::incident::IncidentKind;
use stead_proto::order::Act;
use stead_proto::state::State;

/// Floods from `node` for two seconds.
pub(crate) fn scan(world: &mut World, node: NodeId) {
    flood(world, node, &TrafficSeen { posture: ThrottleState::Throttled, ..flooding() });
    world.run_ms(2_000);
    flood(world, node, &TrafficSeen { posture: ThrottleState::Free, ..TrafficSeen::default() });
    world.run_ms(3_000);
}

fn state(world: &World) -> State {
    world.state_at(world.log.len())
}

#[test]
fn a_scan_from_the_holder_costs_a_quarantine_that_one_command_ends() {
    let (mut world, holder) = settled(3);
    scan(&mut world, holder);
    assert!(state(&world).is_quarantined(holder) && refused_by(&world, holder).is_empty());
    assert!(state(&world).incidents.open(&IncidentKind::Quarantined(holder)).is_some());
    world.until_served(Some(holder), 1_000);
    let certificate = state(&world).quarantines[&holder].certificate.clone();

    world.order(Act::EndQuarantine(holder));
    world.run_ms(2_000);
    world.commit(&Command::Quarantine { certificate, unix_ms: 0 });
    world.order(Act::Move { endpoint: www(), to: holder });
    world.run_ms(3_000);
    assert!(state(&world).quarantines.is_empty(), "a leader cannot use the old accusations again");
    assert_eq!(world.holders(), [holder]);
}

#[test]
fn the_last_server_that_works_serves_in_spite_of_its_quarantine() {
    let (mut world, holder) = settled(3);
    scan(&mut world, holder);
    others(&world, holder).into_iter().for_each(|other| world.service(other, false));
    world.run_ms(8_000);
    assert_eq!(world.holders(), [holder]);
    assert!(state(&world).quarantines.contains_key(&holder) && !state(&world).is_quarantined(holder));
}

#[test]
fn a_flood_that_returns_or_comes_during_an_absence_isolates() {
    for is_absent in [false, true] {
        let (mut world, bad) = settled(3);
        if is_absent {
            world.order(Act::Away(Some(world.now.as_ns() / 1_000_000 + 600_000)));
        } else {
            let (before, mut site) = (state(&world), state(&world).site);
            site.charter.isolate_after_ms = Some(10_000);
            world.order(Act::Apply { base: before.site_version, site: Box::new(site), text: String::new() });
            scan(&mut world, bad);
            world.run_ms(10_000);
            assert!(state(&world).is_quarantined(bad));
        }
        flood(&mut world, bad, &TrafficSeen { posture: ThrottleState::Throttled, ..flooding() });
        until_refused(&mut world, bad, 3_000);
    }
}
