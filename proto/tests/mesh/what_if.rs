//! What-if analysis and drills.

use std::collections::{BTreeMap, BTreeSet};

use crate::world::{key, settled, www};
use stead_proto::command::Outcome;
use stead_proto::id::NodeId;
use stead_proto::incident::IncidentKind;
use stead_proto::limits::{COMMAND_FRAME_BYTES_MAX, DRILL_MS_MAX};
use stead_proto::mesh::Now;
use stead_proto::order::{Act, Drill, Order};
use stead_proto::reason::Reason;
use stead_proto::report::Report;
use stead_proto::roster::Role;
use stead_proto::state::State;
use stead_proto::what_if::{Server, SimulatedMesh, free_name};
use stead_proto::{codec, command::Command};

fn nodes(ids: &[u64]) -> BTreeSet<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

/// A simulation of a settled mesh, and its holder.
fn simulated(count: u64) -> (SimulatedMesh, NodeId) {
    let (world, holder) = settled(count);
    let state = world.state_at(world.log.len());
    let now = Now { at: world.now, unix_ms: 0 };
    let report = |id: &NodeId| (*id, world.nodes[id].mesh.as_ref().unwrap().status(now, "test").own);
    let there: BTreeMap<NodeId, Report> = world.nodes.keys().map(report).collect();
    (SimulatedMesh::of(&state, there), holder)
}

#[test]
fn three_nodes_tolerate_one_loss_and_the_remaining_two_none() {
    let (mut mesh, holder) = simulated(3);
    let now = mesh.outlook();
    assert_eq!((now.decides, now.isolates, now.spare), (true, true, 1));
    assert_eq!(now.endpoints[&www()], Some(Server { node: holder, ready: true, has_bad_pages: false }));
    mesh.lose(&[holder].into());
    let then = mesh.outlook();
    assert_eq!((then.decides, then.isolates, then.spare), (true, false, 0));
    assert!(then.endpoints[&www()].is_some_and(|server| server.node != holder && server.ready));
    let left: BTreeSet<NodeId> = then.present.iter().copied().skip(1).collect();
    mesh.lose(&left);
    let last = mesh.outlook();
    assert_eq!((last.decides, last.endpoints[&www()]), (false, None));
}

#[test]
fn an_added_witness_increases_the_tolerated_losses() {
    let (mut mesh, _) = simulated(4);
    let before = mesh.clone().outlook();
    assert_eq!((before.voters.len(), before.spare), (4, 1));
    let name = free_name(mesh.state()).unwrap();
    let witness = mesh.add(name, Role::Witness).unwrap();
    let after = mesh.outlook();
    assert!(after.voters.contains(&witness));
    assert_eq!(after.spare, 2, "three of five are a quorum");
    mesh.lose(&nodes(&[1, 2]));
    assert!(mesh.outlook().decides && mesh.outlook().endpoints[&www()].is_some());
    for _ in 5..9 {
        let name = free_name(mesh.state()).unwrap();
        mesh.add(name, Role::Voter).unwrap();
    }
    let refused = mesh.add("tenth".parse().unwrap(), Role::Voter).unwrap_err();
    assert!(refused.to_string().contains("9 voters"), "{refused}");
}

#[test]
fn one_drill_runs_at_a_time_and_ends_with_its_result() {
    let (world, holder) = settled(3);
    let mut state: State = world.state_at(world.log.len());
    let other = NodeId(holder.0 % 3 + 1);
    let mut order = |step: Drill, unix_ms: u64| {
        let order = Order { serial: unix_ms * 1_000, act: Act::Drill { endpoint: www(), step } };
        let order = Command::Order(key(99).sign(state.cluster, &order).unwrap());
        let outcome =
            state.apply(state.applied + 1, &codec::encode(&order, COMMAND_FRAME_BYTES_MAX).unwrap());
        let open = state.incidents.open(&IncidentKind::Drill(www())).is_some();
        (outcome, state.plans[&www()].seats[0].node, open)
    };
    let began = 2_000_000_000_000;
    assert_eq!(order(Drill::Back(holder), began).0, Outcome::Refused(Reason::NoDrill.into()));
    assert_eq!(order(Drill::There(other), began + 1), (Outcome::Done, other, true));
    let (twice, ..) = order(Drill::There(other), began + 2);
    assert_eq!(twice, Outcome::Refused(Reason::DrillUnderWay { endpoint: www() }.into()));
    assert_eq!(order(Drill::Back(holder), began + 3), (Outcome::Done, holder, true));
    assert_eq!(order(Drill::Over("it went".into()), began + 4), (Outcome::Done, holder, false));
    assert_eq!(order(Drill::There(other), began + 5).0, Outcome::Done);
    assert_eq!(
        order(Drill::There(other), began + 5 + DRILL_MS_MAX).0,
        Outcome::Done,
        "an abandoned drill must time out"
    );
}

#[test]
fn an_abandoned_drill_ends_with_the_move_that_its_incident_names() {
    let (world, holder) = settled(3);
    let mut state: State = world.state_at(world.log.len());
    let other = NodeId(holder.0 % 3 + 1);
    let mut serial = 2_000_000_000_000_000;
    let mut order = |state: &mut State, act: Act| {
        serial += 1;
        let order = Command::Order(key(99).sign(state.cluster, &Order { serial, act }).unwrap());
        let order = codec::encode(&order, COMMAND_FRAME_BYTES_MAX).unwrap();
        assert_eq!(state.apply(state.applied + 1, &order), Outcome::Done);
    };
    order(&mut state, Act::Drill { endpoint: www(), step: Drill::There(other) });
    let told = state.incidents.open(&IncidentKind::Drill(www())).unwrap().lines[0].to_string();
    assert!(told.contains(&format!("`stead move www --to {}`", state.name_of(holder))), "{told}");
    order(&mut state, Act::Move { endpoint: www(), to: holder });
    assert!(state.incidents.open(&IncidentKind::Drill(www())).is_none());
}
