//! Measures failover with real agents in the lab: one fault at a time, many runs each.
//!
//! A visitor outside the mesh measures outages (open loop, a request every 5 ms). A tap on the switch ports
//! proves that no two nodes answered for the address at once.

mod by_name;
mod by_provider;
pub mod figures;
mod harness;
mod renumber;
mod scenario;

pub use by_name::NamedMesh;
pub use by_provider::FloatingMesh;
pub use figures::{Figures, Row};
pub use harness::{Evidence, FailoverLab, Run};
pub use scenario::{Goal, Scenario};

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use stead::demo::lab_mesh::{LabMesh, LabMeshSpec};
use stead_deploy::lab::Topology;
use stead_proto::site::EndpointSpec;

use crate::flood::scene::all_joined;

/// Timeout for an update at a DNS service or provider.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Starts a mesh with one spare host and waits until all nodes have joined. With `routed`, each host has its
/// own subnet.
///
/// # Errors
/// If a step fails or times out. Includes the nodes' logs.
pub fn launch_with_spare_host(cast: &LabMeshSpec, routed: bool) -> anyhow::Result<LabMesh> {
    let shape = Topology::of(cast.nodes.saturating_add(1));
    let mut stage = LabMesh::launch_in(if routed { shape.routed() } else { shape }, cast)?;
    stage.until_served()?;
    stage.until("all nodes have joined", TIMEOUT, all_joined)?;
    Ok(stage)
}

/// From its next start on, the agent of a server finds another boot ID. That boot began with this machine's.
pub fn give_boot_id(mesh: &mut LabMesh, server: usize, program: &Path, id: u32) -> anyhow::Result<()> {
    let [file, script] = ["boot_id", "boot"].map(|name| mesh.directory.join(format!("{name}.{id}")));
    std::fs::write(&file, format!("{id}\n"))?;
    let inner =
        format!("mount --bind {} /proc/sys/kernel/random/boot_id; exec \"$0\" \"$@\"", file.display());
    std::fs::write(
        &script,
        format!("#!/bin/sh\nexec unshare --mount sh -ec '{inner}' {} \"$@\"\n", program.display()),
    )?;
    std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o755))?;
    mesh.replace_program(server, &script)
}

/// Changes every endpoint by operator command.
fn redirect(stage: &mut LabMesh, change: impl FnMut(&mut EndpointSpec)) -> anyhow::Result<()> {
    stage.change_site(|site| site.endpoints.values_mut().for_each(change))
}
