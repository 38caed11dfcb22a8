//! `cargo lab commits`: how soon a write is durable on two of three servers, with stead and with etcd.
//!
//! Prints a table for `docs/measurements.md` and, with `--json`, one line per row. The two take turns on the
//! same file system. Needs root, and `apt install etcd-server`.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use serde::Serialize;
use stead::demo::lab_mesh::{LabMesh, LabMeshSpec, scratch};
use stead_deploy::lab::Family;
use stead_lab::commits::{self, Client, Written};
use stead_lab::flood::Spread;
use stead_lab::rivals::Etcd;

/// Numbers of concurrent clients.
const CLIENTS: [u8; 2] = [1, 16];

/// Measure how soon a write is durable, with stead and with etcd.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Runs per measurement. The run with the median throughput is reported.
    #[arg(long, default_value_t = 5)]
    runs: usize,
    /// How long each run lasts.
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// Print JSON lines besides the table.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Serialize)]
struct Row {
    log: String,
    clients: u8,
    runs: usize,
    p50_us: u64,
    p99_us: u64,
    per_s: u64,
}

pub(crate) fn main(options: Options) -> anyhow::Result<ExitCode> {
    let version = Etcd::version().context("etcd is not installed: apt install etcd-server")?;
    let directory = scratch(&std::env::temp_dir())?;
    println!(
        "| | clients | a write is durable after: median, 99th percentile | writes a second |\n|---|---|---|---|"
    );
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for run in 0..options.runs {
        let home = directory.join(run.to_string());
        std::fs::create_dir(&home)?;
        let time = Duration::from_secs(options.seconds);
        {
            let program = std::env::current_exe().context("find this program")?;
            let cast = LabMeshSpec {
                nodes: 3,
                lease_ms: 350,
                program,
                directory: home.clone(),
                gate: None,
                family: Family::Ip4,
                judges: true,
            };
            let mut stage = LabMesh::launch(&cast)?;
            stage.until_served()?;
            ours.push(each(time, |count| commits::operators(&stage, count.into()))?);
        }
        let mut servers = Etcd::begin(&home)?;
        theirs.push(each(time, |count| servers.clients(count))?);
    }
    for (log, runs) in [("stead".to_owned(), &ours), (format!("etcd {version}"), &theirs)] {
        for (place, clients) in CLIENTS.into_iter().enumerate() {
            let mut runs: Vec<&Written> = runs.iter().filter_map(|run| run.get(place)).collect();
            runs.sort_by(|a, b| a.per_s().total_cmp(&b.per_s()));
            let median = runs.get(runs.len() / 2).context("nothing was measured")?;
            print(&row(&log, clients, runs.len(), median)?, options.json)?;
        }
    }
    std::fs::remove_dir_all(directory)?;
    Ok(ExitCode::SUCCESS)
}

/// One measurement for each number of clients.
fn each(
    time: Duration,
    mut clients: impl FnMut(u8) -> anyhow::Result<Vec<Client>>,
) -> anyhow::Result<Vec<Written>> {
    CLIENTS.into_iter().map(|count| commits::measure(clients(count)?, time)).collect()
}

fn row(log: &str, clients: u8, runs: usize, written: &Written) -> anyhow::Result<Row> {
    let took = written.took.iter().map(|took| u64::try_from(took.as_micros()).unwrap_or(u64::MAX));
    let spread = Spread::of(took).context("nothing was acknowledged")?;
    let per_s =
        u64::try_from(written.took.len())? * 1_000 / u64::try_from(written.within.as_millis())?.max(1);
    Ok(Row { log: log.into(), clients, runs, p50_us: spread.p50, p99_us: spread.p99, per_s })
}

fn print(row: &Row, json: bool) -> anyhow::Result<()> {
    let ms = |us: u64| format!("{}.{}", us / 1_000, us % 1_000 / 100);
    println!("| {} | {} | {}, {} ms | {} |", row.log, row.clients, ms(row.p50_us), ms(row.p99_us), row.per_s);
    if json {
        println!("{}", serde_json::to_string(row)?);
    }
    Ok(())
}
