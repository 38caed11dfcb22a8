//! Measures how soon a mesh isolates a server that runs malware.
//!
//!     cargo lab hostile [--runs 20] [--nodes 3] [--json] [--each]
//!     cargo lab hostile --raft [--json]
//!
//! Needs root. The hostile node is a follower, the holder, or both leader and holder. It sends 1,000 raw SYNs
//! a second to another lab host. Times are in ms (p50/p99/max) from the first SYN at the victim. Fails if a
//! target is missed, an honest node is isolated, or the isolated node reconnects.

use std::path::Path;
use std::process::ExitCode;

use anyhow::Context as _;
use clap::Args;
use stead::demo::lab_mesh::scratch;
use stead_lab::adversary::{MalwareLab, MalwareRun, Role, Row, raft};
use stead_lab::flood;

/// Simulate malware on one node of a lab mesh.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Runs per role.
    #[arg(long, default_value_t = 20)]
    runs: usize,
    /// How many nodes.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(3..=7))]
    nodes: u8,
    /// Only this role: follower, holder or leader.
    #[arg(long)]
    only: Option<String>,
    /// Send forged Raft messages instead, in meshes of 3, 5 and 7 nodes.
    #[arg(long)]
    raft: bool,
    /// Print JSON lines besides the table.
    #[arg(long)]
    json: bool,
    /// Print a line for each run.
    #[arg(long)]
    each: bool,
}

pub(crate) fn main(options: Options) -> anyhow::Result<ExitCode> {
    let program = std::env::current_exe().context("find this program")?;
    let directory = scratch(&std::env::temp_dir())?;
    if options.raft {
        let held = raft_attacks(&program, &directory, options.json)?;
        std::fs::remove_dir_all(&directory)?;
        return Ok(if held { ExitCode::SUCCESS } else { ExitCode::FAILURE });
    }
    println!(
        "{:<9} {:>5} {:>5} {:>18} {:>18} {:>18} {:>18} {:>16} {:>14}  {:>6}",
        "role",
        "nodes",
        "runs",
        "isolated by all",
        "served elsewhere",
        "new leader",
        "committed",
        "visitors waited",
        "SYNs out",
        "let in"
    );
    let mut reached = true;
    for role in Role::ALL {
        if options.only.as_ref().is_some_and(|only| *only != role.to_string()) {
            continue;
        }
        let (mut results, mut failed) = (Vec::new(), 0);
        for run in 0..options.runs {
            let files = directory.join(format!("{role}-{run}"));
            match run_once(&program, &files, options.nodes, role) {
                Ok(struck) => {
                    if options.each {
                        println!("{struck:?}");
                    }
                    results.push(struck);
                    std::fs::remove_dir_all(&files)?;
                }
                Err(error) => {
                    eprintln!("{role}, run {run}: {error:#}");
                    failed += 1;
                }
            }
        }
        let row = Row::of(role, options.nodes, &results, failed);
        print(&row);
        if options.json {
            println!("{}", serde_json::to_string(&row)?);
        }
        reached &= row.reached;
    }
    if reached {
        std::fs::remove_dir_all(&directory)?;
        return Ok(ExitCode::SUCCESS);
    }
    eprintln!("a run failed or missed its target; the nodes' files and logs are in {}", directory.display());
    Ok(ExitCode::FAILURE)
}

/// Runs every attack on consensus. Returns whether all were rejected without effect.
fn raft_attacks(program: &Path, directory: &Path, json: bool) -> anyhow::Result<bool> {
    let mut held = true;
    for nodes in [3, 5, 7] {
        let files = directory.join(format!("raft-{nodes}"));
        std::fs::create_dir(&files)?;
        let siege = raft::attack_consensus(MalwareLab::begin(program, &files, nodes)?.stage(), 1)?;
        for attack in &siege.attacks {
            println!(
                "{nodes} nodes  {:<38} {:>3} sent  {:>3} accepted",
                attack.name, attack.sent, attack.believed
            );
        }
        let (heard, calm) = (siege.heard, siege.undisturbed);
        println!(
            "{nodes} nodes  reached consensus: {heard}; term, leader and voters as before: {calm}; visitors waited {} ms",
            siege.outage_ms
        );
        if json {
            println!("{}", serde_json::to_string(&siege)?);
        }
        held &= siege.held();
    }
    Ok(held)
}

fn run_once(program: &Path, files: &Path, nodes: u8, role: Role) -> anyhow::Result<MalwareRun> {
    std::fs::create_dir(files)?;
    MalwareLab::begin(program, files, nodes)?.strike(program, role)
}

fn print(row: &Row) {
    let of = |spread: &Option<flood::Spread>| spread.as_ref().map_or_else(|| "-".into(), ToString::to_string);
    println!(
        "{:<9} {:>5} {:>5} {:>18} {:>18} {:>18} {:>18} {:>16} {:>14}  {:>6}",
        row.role.to_string(),
        row.nodes,
        row.runs,
        of(&row.isolated_ms),
        of(&row.elsewhere_ms),
        of(&row.led_ms),
        of(&row.recorded_ms),
        of(&row.outage_ms),
        of(&row.syns),
        row.let_in
    );
}
