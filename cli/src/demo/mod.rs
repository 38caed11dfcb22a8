//! `stead demo`: runs a mesh on this machine and injects faults while a visitor keeps requesting the site.
//!
//! **Invariant.** Every outage is measured at the visitor, outside the mesh, and only observed results are
//! printed. The demo always cleans up.

mod database;
mod dns_failover;
mod interrupt;
pub mod lab_mesh;
mod malware;
mod name_server;
mod operator;
mod picture;
mod scenes;
pub mod socket;
mod timeline;

// The paths of earlier releases.
#[doc(hidden)]
pub use lab_mesh as mesh;

use std::net::SocketAddr;
use std::os::fd::AsRawFd as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use stead_deploy::lab::now;
use stead_deploy::lab::sample_site::{self, SampleSite};
use stead_deploy::lab::user_namespace::{self, Privilege};
use stead_deploy::lab::visitor::{Route, Visitor};
use stead_deploy::lab::{Family, LabHost};

use interrupt::Interrupt;
use lab_mesh::{LabMesh, LabMeshSpec, SITE_PORT};
use scenes::Scene;
use timeline::Timeline;

/// The hidden subcommand that runs a node's sample site.
pub const SAMPLE_SITE: &str = "sample-site";

#[derive(Clone, Debug)]
pub struct Options {
    /// 3 to 7.
    pub nodes: u8,
    /// Do not wait for Enter between scenes.
    pub auto: bool,
    /// Keep the mesh running at the end, until Ctrl-C.
    pub keep: bool,
    /// Print only one JSON object, at the end.
    pub json: bool,
    /// Draw the run into this SVG file.
    pub picture: Option<PathBuf>,
}

/// Runs the demo. Returns whether every outage was within its limit.
///
/// # Errors
/// Setup failed or a scene timed out. The lab is still torn down.
pub fn run(options: &Options) -> anyhow::Result<bool> {
    let privilege = user_namespace::enter_if_needed()?;
    let directory = Scratch(lab_mesh::scratch(&std::env::temp_dir())?);
    let interrupt = Interrupt::watch(directory.0.clone())?;
    let spec = LabMeshSpec {
        nodes: options.nodes,
        lease_ms: 350,
        program: std::env::current_exe().context("cannot locate the stead binary")?,
        directory: directory.0.clone(),
        gate: None,
        family: Family::Ip4,
        judges: true,
    };
    let mut timeline = Timeline::begin(options.json, options.auto);
    timeline.print(&format!(
        "starting {} servers and a visitor in network namespaces on this machine{}",
        options.nodes,
        match privilege {
            Privilege::Root => "",
            Privilege::UserNamespace => " (without root, in a user namespace)",
        }
    ));
    let mut mesh = LabMesh::launch_with_spare_hosts(&spec, 1)?;
    let holder = mesh.until_served()?;
    let status = mesh.status(holder)?;
    timeline.print(&format!(
        "server {} is active: it serves http://{}/ with a {} ms lease, enforced by {}",
        mesh.player(holder)?.name,
        mesh.address,
        spec.lease_ms,
        status.own.gate.rung
    ));
    for reason in &status.own.gate.shortfalls {
        timeline.print(&format!("note: {reason}"));
    }
    mesh.until("every node has joined", Duration::from_secs(10), scenes::all_joined)?;
    let visitor = Visitor::start(&mesh.lab, Route::to(SocketAddr::new(mesh.address, SITE_PORT)))?;
    mesh.until("the visitor gets responses", Duration::from_secs(5), |_| scenes::is_answered(&visitor))?;
    let slack = Duration::from_millis(u64::from(status.own.gate.slack_ms));
    let mut begun = Vec::new();
    for scene in Scene::ALL {
        timeline.announce(scene)?;
        begun.push((now(), scene));
        timeline.played(scenes::play(scene, &mut mesh, &visitor, slack)?);
    }
    let mut arrived = Vec::new();
    match malware::prepare(&mut mesh)? {
        None => timeline.print("note: skipping the malware scene, because no flood sensor is available here"),
        Some(bad) => {
            timeline.announce(Scene::Malware)?;
            begun.push((now(), Scene::Malware));
            let victim = LabHost::Node(options.nodes);
            let result = malware::play(&mut mesh, &visitor, bad, victim, slack)?;
            result.told.iter().for_each(|line| timeline.print(&format!("  ├ {line}")));
            timeline.played(result.played);
            arrived = result.arrived;
        }
    }
    if options.keep {
        for i in 0..mesh.players.len() {
            if mesh.agent(i).is_err() {
                mesh.start_agent(i)?;
            }
        }
        timeline.print(&format!(
            "the mesh keeps running in {} until Ctrl-C; query it from another terminal:",
            directory.0.display()
        ));
        timeline.print(&status_command(&mesh, privilege)?);
        interrupt.wait();
    }
    let visit_log = visitor.stop()?;
    if let Some(file) = &options.picture {
        std::fs::write(file, picture::draw(&visit_log, &begun, &arrived))
            .with_context(|| format!("cannot write {}", file.display()))?;
    }
    drop(mesh);
    match (options.keep, status.own.gate.rung.starts_with("BPF")) {
        (true, _) => {}
        (false, true) => dns_failover::play(&spec, &mut timeline)?,
        (false, false) => {
            timeline.print("note: skipping the DNS failover scenes, which need BPF: run the demo as root")
        }
    }
    match (options.keep, database::programs().filter(|_| privilege == Privilege::Root)) {
        (true, _) => {}
        (false, Some(programs)) => database::play(&spec, &programs, &mut timeline)?,
        (false, None) => timeline
            .print("note: skipping the database scene, which needs root and Debian's package postgresql"),
    }
    Ok(timeline.end(&visit_log))
}

/// A command line that queries the mesh from the visitor's namespace, which only this process holds open.
fn status_command(mesh: &LabMesh, privilege: Privilege) -> anyhow::Result<String> {
    let (pid, network) = (std::process::id(), mesh.lab.namespace(LabHost::Visitor)?.as_raw_fd());
    let user = match privilege {
        Privilege::Root => "",
        Privilege::UserNamespace => "-U --preserve-credentials ",
    };
    let program = std::env::current_exe().context("cannot locate the stead binary")?;
    let context = mesh.directory.join("operator/mesh.toml");
    Ok(format!(
        "  nsenter -t {pid} {user}--net=/proc/{pid}/fd/{network} {} --context {} status",
        program.display(),
        context.display()
    ))
}

/// Serves one node's sample site until killed.
///
/// # Errors
/// The name is invalid or the port is in use.
pub fn sample_site(name: &str, hang_while: PathBuf) -> anyhow::Result<!> {
    let site = SampleSite { port: SITE_PORT, name: name.parse()?, hang_while: Some(hang_while) };
    sample_site::serve(&site).map_err(Into::into)
}

/// The run's temporary directory, deleted on drop.
struct Scratch(PathBuf);

impl Drop for Scratch {
    fn drop(&mut self) {
        if std::env::var_os("STEAD_KEEP_FILES").is_none() {
            let _ = std::fs::remove_dir_all(&self.0);
        }
    }
}
