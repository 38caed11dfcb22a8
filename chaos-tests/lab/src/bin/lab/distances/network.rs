//! The distance between the servers of a lab.

use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use stead::demo::lab_mesh::LabMesh;
use stead_deploy::lab::impairment::Impairment;
use stead_sim::rng::Rng;

/// Above the agents' lease threads.
const PRIORITY: &str = "30";

/// Puts each server so far from each other one. A packet passes two links, which add up to a tenth of jitter, and lose `lost_ppm` together.
pub(super) fn spread(mesh: &mut LabMesh, round_trip_ms: u64, lost_ppm: u32) -> anyhow::Result<()> {
    let each = Duration::from_millis(round_trip_ms) / 4;
    let link = Impairment {
        delay: each * 19 / 20,
        jitter: each / 10,
        lost_ppm: lost_ppm / 2,
        ..Impairment::default()
    };
    (0..mesh.players.len()).try_for_each(|server| impair(mesh, server, link))
}

/// Puts the first server so far from the others. Jitter would reorder a bulk transfer, which real paths rarely do.
pub(super) fn remove_first(mesh: &mut LabMesh, round_trip_ms: u64) -> anyhow::Result<()> {
    impair(mesh, 0, Impairment { delay: Duration::from_millis(round_trip_ms) / 2, ..Impairment::default() })
}

fn impair(mesh: &mut LabMesh, server: usize, link: Impairment) -> anyhow::Result<()> {
    let mut rng = Rng::new(server.try_into()?);
    mesh.lab.set_impairment(mesh.player(server)?.place, link, move || rng.bits())?;
    // A real network is no slower when the servers are busy.
    for thread in std::fs::read_dir("/proc/self/task")?.flatten() {
        if std::fs::read_to_string(thread.path().join("comm")).is_ok_and(|name| name.trim() == "lab-weather")
        {
            let status =
                Command::new("chrt").args(["--fifo", "--pid", PRIORITY]).arg(thread.file_name()).status()?;
            ensure!(status.success(), "chrt: {status}");
        }
    }
    Ok(())
}
