//! A holder that renews its lease without serving loses it to a healthy node. An honest holder is never
//! accused of this.

use stead_proto::codec;
use stead_proto::command::{Command, Outcome, PlanReason};
use stead_proto::id::NodeId;
use stead_proto::incident::IncidentKind;
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX;
use stead_proto::mesh::{Event, Now};
use stead_proto::outside::Front;
use stead_proto::plan::Successor;
use stead_proto::reason::Reason;
use stead_proto::report::{Report, ServiceSeen};

use crate::external_checks::told;
use crate::isolation::{others, refused_by};
use crate::world::{Falsify, World, settled, web, www};

/// Reports that it holds nothing.
fn denies(report: &mut Report) {
    report.leases.iter_mut().for_each(|lease| lease.holding = None);
}

/// Reports its services as down, although it keeps the lease.
fn is_ill(report: &mut Report) {
    report.services.iter_mut().for_each(|(_, seen)| *seen = ServiceSeen::Down("so it says".into()));
}

/// Reports its services as recovering, forever.
fn ails(report: &mut Report) {
    report.services.iter_mut().for_each(|(_, seen)| *seen = ServiceSeen::Ailing("so it says".into()));
}

/// The nodes that have an open case.
fn accusers(world: &World) -> Vec<NodeId> {
    let accuses = |node: &NodeId| {
        let mesh = world.nodes[node].mesh.as_ref();
        mesh.is_some_and(|mesh| !mesh.status(Now { at: world.now, unix_ms: 0 }, "").cases.is_empty())
    };
    world.nodes.keys().copied().filter(accuses).collect()
}

#[test]
fn an_idle_holder_loses_its_lease_within_forty_seconds() {
    let lies: [Falsify; 3] = [denies, is_ill, ails];
    for (nodes, falsify) in [3, 4, 5].into_iter().flat_map(|nodes| lies.map(|falsify| (nodes, falsify))) {
        let (mut world, bad) = settled(nodes);
        world.net.ignores_accusations.insert(bad);
        world.net.dishonest.insert(bad, (falsify, None));
        world.run_ms(29_000);
        assert_eq!((world.holders(), accusers(&world)), (vec![bad], vec![]), "n = {nodes}");
        let (next, _) = world.until_served(Some(bad), 11_000);
        world.run_ms(60_000);
        assert_eq!((world.holders(), refused_by(&world, bad)), (vec![next], vec![]), "n = {nodes}");
        let why = told(&world, &IncidentKind::Demoted(bad)).expect("an incident");
        assert!(
            why.lines.iter().any(|line| line.to_string().contains("neither serves it nor hands it over")),
            "{why:#?}"
        );
    }
}

/// A lease needs fewer peers than a demotion.
#[test]
fn an_idle_holder_that_asks_only_a_bare_quorum_still_loses_its_lease() {
    for nodes in [3, 4, 5] {
        let (mut world, bad) = settled(nodes);
        world.net.ignores_accusations.insert(bad);
        world.net.dishonest.insert(bad, (denies, None));
        let asked = others(&world, bad).into_iter().take(nodes as usize / 2).collect();
        world.net.asks_only.insert(bad, asked);
        let (next, _) = world.until_served(Some(bad), 41_000);
        world.run_ms(60_000);
        assert_eq!((world.holders(), refused_by(&world, bad)), (vec![next], vec![]), "n = {nodes}");
    }
}

#[test]
fn a_pause_in_reports_does_not_reset_the_idle_timer() {
    let (mut world, bad) = settled(3);
    world.net.ignores_accusations.insert(bad);
    world.net.dishonest.insert(bad, (denies, None));
    for _ in 0..5 {
        world.run_ms(8_000);
        world.net.mute.insert(bad);
        world.run_ms(2_000);
        world.net.mute.remove(&bad);
    }
    assert_ne!(world.holders(), [bad]);
}

#[test]
fn no_leader_plans_an_endpoint_for_itself_alone() {
    let (world, holder) = settled(3);
    let mut state = world.state_at(world.log.len());
    let plan = state.plans[&www()].clone();
    let mut planned = |seats: Vec<Successor>| {
        let (endpoint, parent) = (www(), state.plans[&www()].index);
        let command = Command::Plan { endpoint, parent, seats, ground: PlanReason::Refresh, unix_ms: 0 };
        state.apply(state.applied + 1, &codec::encode(&command, COMMAND_FRAME_BYTES_MAX).unwrap())
    };
    let alone = plan.seats.iter().filter(|successor| successor.node == holder).cloned().collect();
    assert_eq!(planned(alone), Outcome::Refused(Reason::PlanSeats.into()));
    assert_eq!(planned(plan.seats), Outcome::Done);
}

/// The holder reports that it is healthy, but drops all traffic except the mesh's.
#[test]
fn a_holder_that_answers_no_visitor_loses_the_endpoint() {
    for nodes in [3, 5] {
        let (mut world, bad) = settled(nodes);
        world.run_ms(15_000);
        world.outside.fronts.insert((bad, 80), Front::Nothing);
        let (next, _) = world.until_served(Some(bad), 60_000);
        world.run_ms(60_000);
        assert_eq!((world.holders(), refused_by(&world, bad)), (vec![next], vec![]), "n = {nodes}");
    }
}

/// A flood or a broken route affects the next holder too, so no holder is at fault.
#[test]
fn an_address_that_is_unreachable_on_every_holder_moves_once() {
    let (mut world, first) = settled(3);
    world.run_ms(15_000);
    for node in others(&world, NodeId(0)) {
        world.outside.fronts.insert((node, 80), Front::Nothing);
    }
    let (next, _) = world.until_served(Some(first), 60_000);
    for _ in 0..30 {
        world.run_ms(10_000);
        assert_eq!(world.holders(), [next]);
    }
}

#[test]
fn an_unhealthy_holder_keeps_its_lease_while_no_other_node_is_ready() {
    let (mut world, holder) = settled(3);
    for node in others(&world, NodeId(0)) {
        world.service(node, false);
    }
    world.run_ms(300_000);
    assert_eq!((world.holders().len(), accusers(&world)), (1, vec![]), "{holder}");
}

#[test]
fn an_honest_holder_is_never_accused_of_idling() {
    let (mut world, _) = settled(3);
    let at_holder = |world: &mut World| world.until_served(None, 5_000).0;
    for round in 0..10 {
        let holder = at_holder(&mut world);
        match round % 5 {
            // Its application crashes repeatedly, or restarts for the longest time allowed.
            0 | 1 => {
                for _ in 0..5 {
                    let holder = at_holder(&mut world);
                    world.service(holder, false);
                    world.run_ms(700);
                    world.service(holder, true);
                    world.run_ms(300);
                }
            }
            2 => {
                let seen = Some(ServiceSeen::Ailing("restarting".into()));
                world.push(world.now, holder, Event::Service { name: web(), seen });
                world.run_ms(31_000);
                world.service(holder, true);
            }
            // Its agent restarts, or its disk is too slow to apply new entries.
            3 => {
                world.crash(holder);
                world.run_ms(100);
                world.boot(holder);
            }
            _ => {
                world.lagging.insert(holder);
                world.service(holder, false);
                world.run_ms(45_000);
                world.service(holder, true);
                world.lagging.clear();
                world.publish();
            }
        }
        world.run_ms(2_000);
        assert_eq!(accusers(&world), [], "round {round}");
    }
}
