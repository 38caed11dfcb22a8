//! `cargo lab rivals`: compares stead and keepalived under the same faults in the
//! same lab.
//!
//! Prints a table for `docs/measurements.md` and, with `--json`, one line for each row. Needs root, and `apt install keepalived`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, ensure};
use clap::Args;
use serde::Serialize;
use stead::demo::lab_mesh::{LabMeshSpec, scratch};
use stead_deploy::lab::Family;
use stead_lab::failover::{FailoverLab, figures::percentile};
use stead_lab::rivals::{Adverts, ArpProber, Fault, FaultResult, Keepalived, is_installed};
use stead_proto::time::Span;

/// Compare stead and keepalived under the same faults.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Runs per fault.
    #[arg(long, default_value_t = 20)]
    runs: usize,
    /// Print JSON lines besides the table.
    #[arg(long)]
    json: bool,
}

/// The system under test, and its configuration.
#[derive(Clone, Copy, Debug)]
enum Rival {
    /// The lease in ms.
    Stead(u32),
    Keepalived(Adverts),
}

const RIVALS: [(&str, Rival); 5] = [
    ("stead, lease 350 ms", Rival::Stead(350)),
    ("stead, lease 80 ms", Rival::Stead(80)),
    ("keepalived, as it comes", Rival::Keepalived(Adverts::Default)),
    ("keepalived, 100 ms adverts", Rival::Keepalived(Adverts::Centiseconds(10))),
    ("keepalived, 10 ms adverts", Rival::Keepalived(Adverts::Centiseconds(1))),
];

#[derive(Debug, Serialize)]
struct Row {
    rival: &'static str,
    blow: &'static str,
    runs: usize,
    outage_p50_ms: u64,
    outage_p99_ms: u64,
    both_max_ms: u64,
}

pub(crate) fn main(options: Options) -> anyhow::Result<ExitCode> {
    ensure!(is_installed(), "keepalived is not installed: apt install keepalived");
    let program = std::env::current_exe().context("find this program")?;
    let directory = scratch(&std::env::temp_dir())?;

    println!("| | {} |\n|---|---|---|---|", Fault::ALL.map(Fault::what).join(" | "));
    for (number, (name, rival)) in RIVALS.into_iter().enumerate() {
        let home = directory.join(number.to_string());
        std::fs::create_dir(&home)?;
        let rows = inject(name, rival, options.runs, &program, home)?;
        let cell = |row: &Row| {
            let both = match row.both_max_ms {
                0 => String::new(),
                both => format!("; two answered for {both} ms"),
            };
            format!("{} / {} ms{both}", row.outage_p50_ms, row.outage_p99_ms)
        };
        println!("| {name} | {} |", rows.iter().map(cell).collect::<Vec<_>>().join(" | "));
        if options.json {
            for row in &rows {
                println!("{}", serde_json::to_string(row)?);
            }
        }
    }
    std::fs::remove_dir_all(directory)?;
    Ok(ExitCode::SUCCESS)
}

/// Injects each fault `runs` times into one system.
fn inject(
    name: &'static str,
    rival: Rival,
    runs: usize,
    program: &Path,
    directory: PathBuf,
) -> anyhow::Result<Vec<Row>> {
    let mut play: Box<dyn FnMut(Fault) -> anyhow::Result<FaultResult>> = match rival {
        Rival::Stead(lease_ms) => {
            let program = program.to_owned();
            let cast = LabMeshSpec {
                nodes: 3,
                lease_ms,
                program,
                directory,
                gate: None,
                family: Family::Ip4,
                judges: true,
            };
            let mut mesh = FailoverLab::begin(&cast)?;
            Box::new(move |blow| {
                let address = mesh.stage().address;
                let prober = ArpProber::start(&mesh.stage().lab, address)?;
                let outage = mesh.play(blow.scenario())?.outage;
                prober.end()?;
                // Checks each captured frame against the epochs in the agents' logs.
                let report = mesh.verdict()?;
                ensure!(report.is_clean(), "two nodes answered: {report}");
                Ok(FaultResult { outage, both: Span::ZERO })
            })
        }
        Rival::Keepalived(adverts) => {
            let mut servers = Keepalived::begin(program, &directory, adverts)?;
            Box::new(move |blow| servers.play(blow))
        }
    };
    let row = |blow: Fault| {
        let struck = (0..runs).map(|_| play(blow)).collect::<anyhow::Result<Vec<FaultResult>>>()?;
        let mut outages: Vec<Span> = struck.iter().map(|struck| struck.outage).collect();
        outages.sort();
        Ok(Row {
            rival: name,
            blow: blow.what(),
            runs,
            outage_p50_ms: percentile(&outages, 50).as_ms(),
            outage_p99_ms: percentile(&outages, 99).as_ms(),
            both_max_ms: struck.iter().map(|struck| struck.both).max().unwrap_or_default().as_ms(),
        })
    };
    Fault::ALL.into_iter().map(row).collect()
}
