//! `cargo lab failover`: how long visitors wait, scenario by scenario.
//!
//! Prints a table and, with `--json`, one line per scenario. Needs root for the exact gate. Fails if two
//! nodes answered at once, the tap lost a frame, a run did not complete, or a target was missed.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use clap::{Args, ValueEnum};
use stead::demo::lab_mesh::{LabMeshSpec, scratch};
use stead_deploy::lab::Family;
use stead_deploy::lab::overlap::Report;
use stead_lab::failover::{
    FailoverLab, Figures, FloatingMesh, NamedMesh, Row, Scenario, launch_with_spare_host,
};
use stead_lab::name_servers::Kind;

/// Target for the DNS update.
const NAMED_P50_MS_MAX: u128 = 600;
/// Target for the request to reroute a floating IP.
const ROUTED_P50_MS_MAX: u128 = 500;
/// Target for the DNS update with two servers and no witness.
const TIEBREAKER_P50_MS_MAX: u128 = 7_000;
/// A scenario is abandoned after this many failed runs.
const FAILED_MAX: usize = 3;

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Profile {
    /// A fixed lease of 350 ms.
    Default,
    /// A fixed lease of 80 ms.
    Lan,
    /// DNS failover with the default lease: time until every name server returns the new holder's address.
    Dns,
    /// As `dns`, with a drained server as the only one that has the token.
    TokenServer,
    /// The default lease, for a floating IP: how long until the provider is asked to route it to the next holder.
    FloatingIp,
    /// As `dns`, with two servers and the record of the name as their tiebreaker.
    Tiebreaker,
}

impl Profile {
    const fn lease_ms(self) -> u32 {
        match self {
            Self::Default | Self::Dns | Self::TokenServer | Self::FloatingIp | Self::Tiebreaker => 350,
            Self::Lan => 80,
        }
    }
}

/// Measure how long visitors wait, scenario by scenario.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Runs per scenario.
    #[arg(long, default_value_t = 20)]
    runs: usize,
    /// The profiles to measure.
    #[arg(long, default_values = ["default", "lan"])]
    profile: Vec<Profile>,
    /// Use IPv6 for nodes and visitors.
    #[arg(long)]
    ipv6: bool,
    /// Run only scenarios with this name prefix.
    #[arg(long, default_value = "")]
    only: String,
    /// Measure this build of `stead` instead. It must have the demo, whose sample site the lab uses.
    #[arg(long, value_name = "PATH")]
    program: Option<PathBuf>,
    /// Print JSON lines besides the table.
    #[arg(long)]
    json: bool,
}

impl Options {
    fn program(&self) -> anyhow::Result<PathBuf> {
        self.program
            .as_ref()
            .map_or_else(std::env::current_exe, std::fs::canonicalize)
            .context("find the program")
    }
}

pub(crate) fn main(options: Options) -> anyhow::Result<ExitCode> {
    println!(
        "{:<26} {:>6} {:>4} {:>6} {:>7} {:>7} {:>7} {:>7} {:>5} {:>8} {:>9} {:>11}",
        "scenario",
        "lease",
        "runs",
        "failed",
        "p50",
        "p99",
        "max",
        "after",
        "late",
        "overlaps",
        "gap",
        "goal"
    );
    let directory = scratch(&std::env::temp_dir())?;
    let mut reached = true;
    for profile in &options.profile {
        reached &= match profile {
            Profile::Default | Profile::Lan => bench(&options, profile.lease_ms(), &directory)?,
            Profile::Dns | Profile::TokenServer | Profile::Tiebreaker => {
                bench_names(&options, *profile, &directory)?
            }
            Profile::FloatingIp => bench_addresses(&options, profile.lease_ms(), &directory)?,
        };
    }
    if reached {
        std::fs::remove_dir_all(directory)?;
        return Ok(ExitCode::SUCCESS);
    }
    eprintln!("a run failed or missed its target; the nodes' files and logs are in {}", directory.display());
    Ok(ExitCode::FAILURE)
}

fn bench(options: &Options, lease_ms: u32, directory: &Path) -> anyhow::Result<bool> {
    let program = options.program()?;
    let family = if options.ipv6 { Family::Ip6 } else { Family::Ip4 };
    let (mut meshes, mut reached) = (0_u32, true);
    let mut begin = || {
        meshes += 1;
        let directory = directory.join(format!("{lease_ms}-{meshes}"));
        std::fs::create_dir(&directory)?;
        FailoverLab::begin(&LabMeshSpec {
            nodes: 3,
            lease_ms,
            program: program.clone(),
            directory,
            gate: None,
            family,
            judges: true,
        })
    };
    let mut rehearsal = begin()?;
    for scenario in Scenario::ALL.into_iter().filter(|s| s.name().starts_with(&options.only)) {
        let mut figures = Figures::default();
        for run in 0..options.runs {
            match rehearsal.play(scenario) {
                Ok(outcome) => {
                    if scenario.goal(lease_ms).is_some_and(|goal| outcome.outage.as_ms() > goal.p99_ms) {
                        eprintln!("run {run} of {}: {outcome:?}", scenario.name());
                    }
                    figures.add(outcome);
                }
                Err(error) => {
                    eprintln!("run {run} of {}: {error:#}", scenario.name());
                    figures.add_failed();
                    figures.add_verdict(&told(rehearsal.verdict()?));
                    // The old mesh has to be gone before a new one comes up.
                    drop(rehearsal);
                    rehearsal = begin()?;
                }
            }
            if figures.failed() >= FAILED_MAX {
                break;
            }
        }
        figures.add_verdict(&told(rehearsal.verdict()?));
        let row = figures.row(scenario, lease_ms);
        reached &= row.reached;
        print(&row, options.json)?;
    }
    Ok(reached)
}

/// Fails the holder's host repeatedly, with each kind of name server.
fn bench_names(options: &Options, profile: Profile, directory: &Path) -> anyhow::Result<bool> {
    let (lease_ms, nodes) = (profile.lease_ms(), if matches!(profile, Profile::Tiebreaker) { 2 } else { 3 });
    let (program, mut reached) = (options.program()?, true);
    for kind in Kind::ALL {
        let directory = directory.join(format!("{kind:?}-{profile:?}"));
        std::fs::create_dir(&directory)?;
        let family = if options.ipv6 { Family::Ip6 } else { Family::Ip4 };
        let program = program.clone();
        let cast = LabMeshSpec { nodes, lease_ms, program, directory, gate: None, family, judges: true };
        let mut mesh = NamedMesh::begin(&cast, kind, "")?;
        if nodes == 2 {
            mesh.use_tiebreaker()?;
            let took = (0..options.runs)
                .map(|_| mesh.until_the_tiebreaker_is_free().and_then(|()| mesh.lose_holder()));
            let took = took.collect::<anyhow::Result<Vec<_>>>()?;
            reached &= print_times(
                options,
                &format!("one of two lost, {kind:?}"),
                lease_ms,
                &took,
                TIEBREAKER_P50_MS_MAX,
            );
            continue;
        }
        let has_token_server = matches!(profile, Profile::TokenServer);
        if has_token_server {
            mesh.use_token_server()?;
        }
        let took = (0..options.runs).map(|_| mesh.lose_holder()).collect::<anyhow::Result<Vec<_>>>()?;
        let name = format!("{}, {kind:?}", if has_token_server { "token server" } else { "host lost" });
        reached &= print_times(options, &name, lease_ms, &took, NAMED_P50_MS_MAX);
        if has_token_server {
            continue;
        }
        let took = mesh.lose_holder_of_cached_name()?;
        println!(
            "{:<26} {lease_ms:>3} ms {:>4} {:>6} {:>4} ms",
            "… with a cached name",
            1,
            0,
            took.as_millis()
        );
    }
    Ok(reached)
}

/// Fails the host of a floating IP's holder repeatedly, both as leader and as follower.
fn bench_addresses(options: &Options, lease_ms: u32, directory: &Path) -> anyhow::Result<bool> {
    let (program, mut reached) = (options.program()?, true);
    let directory = directory.join("floating-ip");
    std::fs::create_dir(&directory)?;
    let (family, at) = (Family::Ip4, directory.clone());
    let cast = LabMeshSpec { nodes: 3, lease_ms, program, directory: at, gate: None, family, judges: true };
    let mut mesh = FloatingMesh::begin(launch_with_spare_host(&cast, false)?, &directory, None)?;
    for (leads, name) in [(true, "host-lost-leading"), (false, "host-lost-following")] {
        let took = (0..options.runs).map(|_| mesh.lose_holder(leads)).collect::<anyhow::Result<Vec<_>>>()?;
        reached &= print_times(options, name, lease_ms, &took, ROUTED_P50_MS_MAX);
    }
    Ok(reached)
}

/// Prints median and maximum. Returns whether the median meets the target.
fn print_times(options: &Options, name: &str, lease_ms: u32, took: &[Duration], p50_ms_max: u128) -> bool {
    let mut ms: Vec<u128> = took.iter().map(Duration::as_millis).collect();
    ms.sort_unstable();
    let p50_ms = ms.get(ms.len() / 2).copied().unwrap_or_default();
    let max_ms = ms.last().copied().unwrap_or_default();
    println!("{name:<26} {lease_ms:>3} ms {:>4} {:>6} {p50_ms:>4} ms {:>7} {max_ms:>4} ms", ms.len(), 0, "");
    if options.json {
        println!("{}", serde_json::json!({ "event": name, "lease_ms": lease_ms, "ms": ms }));
    }
    p50_ms <= p50_ms_max
}

/// Prints violations immediately.
fn told(report: Report) -> Report {
    if !report.is_clean() {
        eprintln!("{report}");
    }
    report
}

fn print(row: &Row, json: bool) -> anyhow::Result<()> {
    let goal = row.goal.map(|goal| match goal.p50_ms {
        Some(p50_ms) => format!("{p50_ms}/{} ms", goal.p99_ms),
        None => format!("{} ms", goal.p99_ms),
    });
    println!(
        "{:<26} {:>3} ms {:>4} {:>6} {:>4} ms {:>4} ms {:>4} ms {:>4} ms {:>2} ms {:>8} {:>6} µs {:>11}{}",
        row.scenario,
        row.lease_ms,
        row.runs,
        row.failed,
        row.p50_ms,
        row.p99_ms,
        row.max_ms,
        row.aftershock_max_ms,
        row.late_max_ms,
        row.overlaps,
        row.smallest_gap_us.map_or("-".into(), |gap| gap.to_string()),
        goal.unwrap_or("-".into()),
        if row.reached { "" } else { "  MISSED" }
    );
    if json {
        println!("{}", serde_json::to_string(row)?);
    }
    Ok(())
}
