//! What an operator prepares before he leaves, and what the mesh does while he is away, with real agents. Needs root.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "a test fails by panicking")]

mod abuse_report;
mod away;
mod rebuild;
mod status_page;

use std::path::Path;
use std::time::Duration;

use stead_lab::bad_input::TestMesh;
use stead_proto::codec::versions::MeshVersion;
use stead_proto::state::State;

const STEAD: &str = env!("CARGO_BIN_EXE_stead_under_test");
/// A rollout takes some seconds on each server.
const WITHIN: Duration = Duration::from_secs(90);

fn launch(nodes: u8, spare_hosts: u8) -> TestMesh {
    let mut mesh = TestMesh::launch_with_spare_hosts(STEAD, nodes, spare_hosts, &[]).unwrap();
    until(&mut mesh, "the mesh has the newest version", |state| state.version == MeshVersion::NEWEST);
    mesh
}

#[track_caller]
fn add_to_site(mesh: &TestMesh, sections: &str) {
    mesh.apply(|text| format!("{text}\n{sections}\n")).unwrap_or_else(|error| panic!("{error:#}"));
}

/// Waits for the state of node a.
#[track_caller]
fn until(mesh: &mut TestMesh, what: &str, is_so: impl Fn(&State) -> bool) -> State {
    let found = mesh.stage.until(what, WITHIN, |stage| Some(stage.status(0).ok()?.state).filter(&is_so));
    found.unwrap_or_else(|error| {
        panic!("{error:#}\n{:?}", mesh.stage.status(0).map(|status| status.state.incidents))
    })
}

fn write_script(path: &Path, text: &str) {
    std::fs::write(path, format!("#!/bin/sh\n{text}\n")).unwrap();
    std::fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
}
