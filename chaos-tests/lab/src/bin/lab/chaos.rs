//! Injects random faults into a mesh of real agents.
//!
//!     cargo lab chaos --faults 120 --seed 1 [--nodes 5] [--json]
//!
//! Needs root. After a failure it keeps logs, stores, frames and visits, and prints the command that repeats
//! the run.

use std::path::Path;
use std::process::ExitCode;

use anyhow::Context as _;
use clap::Args;
use stead::demo::lab_mesh::scratch;
use stead_lab::chaos::{Chaos, RoundResult, Table, schedule};

/// Inject random, overlapping faults into a mesh of real agents, and check it from outside.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// How many faults.
    #[arg(long, default_value_t = 120)]
    faults: usize,
    /// The seed of the fault schedule.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// How many nodes.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(3..=7))]
    nodes: u8,
    /// Print one JSON object instead of progress and table.
    #[arg(long)]
    json: bool,
}

pub(crate) fn main(options: Options) -> anyhow::Result<ExitCode> {
    let directory = scratch(&std::env::temp_dir())?;
    let table = run(&options, &directory).with_context(|| {
        format!("the run could not be completed; its files are in {}", directory.display())
    })?;
    if options.json {
        println!("{}", serde_json::to_string(&table)?);
    } else {
        println!("{table}");
    }
    if table.wrong.is_empty() {
        std::fs::remove_dir_all(&directory)?;
        return Ok(ExitCode::SUCCESS);
    }
    table.wrong.iter().for_each(|wrong| eprintln!("VIOLATION: {wrong}"));
    eprintln!(
        "logs, stores, frames and visits are in {}\nrepeat it with: cargo lab chaos --faults {} --seed {} --nodes {}",
        directory.display(),
        options.faults,
        options.seed,
        options.nodes
    );
    Ok(ExitCode::FAILURE)
}

/// Runs until all faults are injected or a check fails.
fn run(options: &Options, directory: &Path) -> anyhow::Result<Table> {
    let program = std::env::current_exe().context("find this program")?;
    let mut chaos = Chaos::begin(&program, directory, options.nodes)?;
    let mut table = Table::default();
    for round in schedule(options.seed, options.nodes.into(), options.faults) {
        let played = chaos.play(&round)?;
        table.add(&played);
        if !options.json {
            println!("{:>4}/{} {}", table.faults, options.faults, line(&played));
        }
        if !table.wrong.is_empty() {
            return Ok(table);
        }
    }
    let (orders, missing) = chaos.check_durability()?;
    table.orders = orders;
    table.wrong.extend(missing);
    Ok(table)
}

/// A round in one line.
fn line(played: &RoundResult) -> String {
    let faults = played.dealt.iter().map(|dealt| {
        let (kind, node, outage_ms) = (dealt.strike.kind.name(), dealt.node, dealt.outage.as_ms());
        format!("{kind} {node} ({outage_ms} ms)")
    });
    let faults: Vec<String> = faults.collect();
    let beyond = if played.beyond { "beyond tolerance: " } else { "" };
    format!("{beyond}{}; healthy after {} ms", faults.join(", "), played.healing.as_ms())
}
