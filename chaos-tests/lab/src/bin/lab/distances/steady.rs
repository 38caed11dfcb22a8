//! Counts the takeovers of meshes in which no server fails.

use std::num::NonZero;
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Result;
use stead::demo::lab_mesh::LabMesh;

use super::network;
use super::takeover::{DEFAULT, LAN, cast, set_mode};

const LOST_PPM: u32 = 10_000;
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// All meshes run at once, beside a loop on each core.
pub(super) fn run(program: &Path, time: Duration) -> Result<ExitCode> {
    let mut meshes = Vec::new();
    for (name, lease, round_trip_ms) in [("default", DEFAULT, 1), ("default", DEFAULT, 20), ("`lan`", LAN, 0)]
    {
        let ((cast, directory), (_, mode)) = (cast(program, lease)?, lease);
        let mut mesh = LabMesh::launch(&cast)?;
        network::spread(&mut mesh, round_trip_ms, LOST_PPM)?;
        set_mode(&mut mesh, mode)?;
        mesh.until_served()?;
        meshes.push((
            format!("{name}, at {round_trip_ms} ms"),
            mesh.claims().len(),
            Vec::new(),
            mesh,
            directory,
        ));
    }
    let end = Instant::now() + time;
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, NonZero::get) {
            scope.spawn(|| while Instant::now() < end {});
        }
        while Instant::now() < end {
            std::thread::sleep(LOOK_EVERY);
            for (name, claims, leases_ms, mesh, _) in &mut meshes {
                let lease_ms =
                    mesh.holder().and_then(|holder| mesh.status(holder).ok()?.endpoints.first()?.lease_ms);
                leases_ms.extend(lease_ms);
                eprintln!("{name}: lease {lease_ms:?} ms, {} takeovers", mesh.claims().len() - *claims);
            }
        }
    });
    println!("| lease | takeovers | its length: median, longest |\n|---|---|---|");
    let mut code = ExitCode::SUCCESS;
    for (name, claims, leases_ms, mesh, _) in &mut meshes {
        leases_ms.sort_unstable();
        let [median, longest] =
            [leases_ms.get(leases_ms.len() / 2), leases_ms.last()].map(|ms| ms.copied().unwrap_or_default());
        let takeovers = mesh.claims().len() - *claims;
        println!("| {name} | {takeovers} | {median}, {longest} ms |");
        if takeovers > 0 {
            eprintln!("{}", mesh.logs());
            code = ExitCode::FAILURE;
        }
    }
    Ok(code)
}
