//! `cargo lab growth`: what a mesh costs as it grows.
//!
//! Two tables and, with `--json`, one line for each row: real agents in the lab with more voters, services and endpoints; and the
//! cores of larger meshes in virtual time. Needs root.

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use serde::Serialize;
use stead::demo::lab_mesh::{LabMesh, LabMeshSpec, scratch};
use stead_deploy::lab::Family;
use stead_lab::commits;
use stead_lab::footprint::Footprint;
use stead_lab::growth::quiet::{self, Cost};
use stead_lab::growth::site::{self, Size};
use stead_proto::time::Span;

const LEASE_MS: u32 = 350;
/// Voters, services and endpoints. One grows at a time, up to its limit.
const LAB: [(u8, u8, u8); 8] =
    [(3, 1, 1), (5, 1, 1), (7, 1, 1), (9, 1, 1), (3, 10, 1), (3, 32, 1), (3, 1, 4), (3, 1, 16)];
/// Voters and learners, up to the largest roster.
const SIMULATED: [(u8, u8); 7] = [(3, 0), (5, 0), (7, 0), (9, 0), (3, 10), (3, 29), (9, 23)];
/// Time for connections, leases and reports to reach a steady state.
const SETTLING: Duration = Duration::from_secs(5);

/// Measure what a mesh costs as it grows.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Runs per mesh size. The median of each figure is reported.
    #[arg(long, default_value_t = 3)]
    runs: usize,
    /// How long each idle mesh is measured.
    #[arg(long, default_value_t = 20)]
    seconds: u64,
    /// Print JSON lines besides the tables.
    #[arg(long)]
    json: bool,
}

/// Per-node averages in a mesh of real agents.
#[derive(Debug, Serialize)]
struct Row {
    voters: u8,
    services: u8,
    endpoints: u8,
    /// Of one core.
    cpu_percent: f64,
    /// With all headers, to all peers together.
    sent_kb_per_s: f64,
    /// 1 MB = 10^6 bytes.
    rss_mb: f64,
    /// Until an operator command is durable on a majority.
    commit_ms: f64,
}

#[derive(Debug, Serialize)]
struct Simulated {
    voters: u8,
    learners: u8,
    #[serde(flatten)]
    cost: Cost,
}

pub(crate) fn main(options: Options) -> anyhow::Result<ExitCode> {
    let directory = scratch(&std::env::temp_dir())?;
    println!("| voters | services | endpoints | processor | sent | memory | commit latency |");
    println!("|---|---|---|---|---|---|---|");
    for (number, (voters, services, endpoints)) in LAB.into_iter().enumerate() {
        let run = |run: usize| {
            let home = directory.join(format!("{number}-{run}"));
            std::fs::create_dir(&home)?;
            measure(&home, voters, Size { services, endpoints }, options.seconds)
        };
        let runs = (0..options.runs).map(run).collect::<anyhow::Result<Vec<[f64; 4]>>>()?;
        let [cpu_percent, sent_kb_per_s, rss_mb, commit_ms] = medians(&runs);
        let row = Row { voters, services, endpoints, cpu_percent, sent_kb_per_s, rss_mb, commit_ms };
        println!(
            "| {voters} | {services} | {endpoints} | {cpu_percent:.1} % | {sent_kb_per_s:.1} kB/s | {rss_mb:.0} MB | \
             {commit_ms:.1} ms |"
        );
        if options.json {
            println!("{}", serde_json::to_string(&row)?);
        }
    }
    std::fs::remove_dir_all(directory)?;
    println!(
        "\n| voters | learners | messages a second | kB/s | processor, the core alone |\n|---|---|---|---|---|"
    );
    for (voters, learners) in SIMULATED {
        let cost = quiet::watch(voters, learners, Span::from_ms(options.seconds.saturating_mul(1_000)))?;
        let Cost { messages_per_s, bytes_per_s, cpu_percent } = cost;
        println!(
            "| {voters} | {learners} | {messages_per_s:.0} | {:.1} | {cpu_percent:.2} % |",
            bytes_per_s / 1_000.0
        );
        if options.json {
            println!("{}", serde_json::to_string(&Simulated { voters, learners, cost })?);
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns CPU in percent, kB/s sent, MB resident, and commit latency in ms.
fn measure(directory: &Path, voters: u8, size: Size, seconds: u64) -> anyhow::Result<[f64; 4]> {
    let cast = LabMeshSpec {
        nodes: voters,
        lease_ms: LEASE_MS,
        program: std::env::current_exe().context("find this program")?,
        directory: directory.to_owned(),
        gate: None,
        family: Family::Ip4,
        judges: true,
    };
    let mut stage = LabMesh::launch(&cast)?;
    stage.until_served()?;
    site::grow(&mut stage, LEASE_MS, size)?;
    std::thread::sleep(SETTLING);
    let time = Duration::from_secs(seconds);
    let before = Footprint::of_agents(&mut stage)?;
    std::thread::sleep(time);
    let after = Footprint::of_agents(&mut stage)?;
    let mean = |of: &dyn Fn(&Footprint, &Footprint) -> f64| {
        let all: f64 = before.iter().zip(&after).map(|(before, after)| of(before, after)).sum();
        all / f64::from(voters)
    };
    let time_s = time.as_secs_f64();
    let cpu_percent = mean(&|before, after| (after.cpu_s - before.cpu_s) / time_s * 100.0);
    let sent_kb_per_s = mean(&|before, after| (after.sent - before.sent) / time_s / 1_000.0);
    let rss_mb = mean(&|_, after| after.rss_kib * 1_024.0 / 1e6);
    let written = commits::measure(commits::operators(&stage, 1)?, time / 4)?;
    let mut took: Vec<f64> = written.took.iter().map(|took| took.as_secs_f64() * 1_000.0).collect();
    Ok([cpu_percent, sent_kb_per_s, rss_mb, median(&mut took)])
}

/// The median of each column.
fn medians(runs: &[[f64; 4]]) -> [f64; 4] {
    std::array::from_fn(|figure| {
        let mut values: Vec<f64> = runs.iter().filter_map(|run| run.get(figure).copied()).collect();
        median(&mut values)
    })
}

fn median(values: &mut [f64]) -> f64 {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or(f64::NAN)
}
