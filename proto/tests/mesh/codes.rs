//! Mesh version 2 stores incident lines as codes and prints them in their present wording.

use stead_proto::codec::versions::MeshVersion;
use stead_proto::command::Command;
use stead_proto::id::NodeId;
use stead_proto::incident::{Incident, IncidentKind};
use stead_proto::incident_text::{Cause, IncidentText};
use stead_proto::readiness::Readiness;

use crate::world::{World, key, settled_at, www};

/// Raises the mesh to `version`.
fn raise(world: &mut World, version: MeshVersion) {
    let state = world.state_at(world.log.len());
    let word = |node: &NodeId| {
        let word = Readiness { node: *node, version, applied: state.applied };
        key(node.0 as u8).sign(state.cluster, &word).unwrap()
    };
    let all = state.members.keys().map(word).collect();
    world.commit(&Command::Raise(all));
    assert_eq!(world.state_at(world.log.len()).version, version);
}

#[test]
fn after_the_upgrade_a_takeover_is_recorded_in_codes() {
    let (mut world, holder) = settled_at(3, MeshVersion(1));
    raise(&mut world, MeshVersion(2));
    let before = world.log.len() as u64;
    world.crash(holder);
    let (next, _) = world.until_served(Some(holder), 5_000);
    world.run_ms(5_000);
    let state = world.state_at(world.log.len());
    let new: Vec<&Incident> = state.incidents.iter().filter(|incident| incident.id > before).collect();
    let mut lines = new.iter().flat_map(|incident| &incident.lines);
    assert!(lines.all(|line| line.text.is_empty() && line.remark.is_some()), "{new:#?}");
    let moved = new.iter().find(|incident| incident.matter == IncidentKind::Move(www())).unwrap();
    let [from, to] = [holder, next].map(|node| state.name_of(node));
    let cause = Cause::Silent { node: from.clone() };
    assert_eq!(
        moved.lines[0].remark,
        Some(IncidentText::Moved { from: from.clone(), to: to.clone(), cause })
    );
    assert_eq!(moved.lines[0].to_string(), format!("moved from {from} to {to}: {from} stopped responding"));
}
