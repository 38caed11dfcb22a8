//! Simulates the protocol cores of many meshes in virtual time. Prints the command that repeats a failure.

use crate::cores::state_growth::live;
use crate::cores::{FLAWS, Search, coverage, play, play_with_liar, search};
use crate::mesh::step_log::StepLog;
use crate::tally::Row;
use anyhow::{bail, ensure};
use clap::Args;
use std::collections::BTreeMap;
use std::io::{IsTerminal, Write, stderr, stdout};
use std::path::PathBuf;
use std::time::{Duration, Instant};
use stead_proto::marks::Mark;

/// The longest time between two faults with `--days`.
const CALM: Duration = Duration::from_secs(600);

/// Simulate the protocol cores of many meshes in virtual time, with faults and hostile servers.
#[derive(Debug, Args)]
pub struct Arguments {
    /// The seed of the run, or of the first one.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Run this many seeds on all CPUs and print the totals.
    #[arg(long)]
    seeds: Option<u64>,
    /// How long the faults of a run go on, in virtual minutes.
    #[arg(long, default_value_t = 30)]
    minutes: u64,
    /// Start no new run after this many real minutes.
    #[arg(long, default_value_t = 60)]
    within: u64,
    /// Let one voter lie in every kind of report, message and entry, until the operator isolates it.
    #[arg(long, conflicts_with = "days")]
    liar: bool,
    /// Plant a known bug, which the search must find.
    #[arg(long, value_parser = FLAWS.map(|(name, _)| name))]
    flaw: Option<String>,
    /// Trace a single run from this virtual second on.
    #[arg(long, conflicts_with = "seeds")]
    tell_from: Option<u64>,
    /// Simulate this many days without agent restarts, and print how the agents' state grows.
    #[arg(long, conflicts_with_all = ["seeds", "minutes", "tell_from", "ledger"])]
    days: Option<u64>,
    /// Run seeds until every fault was injected and every coverage mark reached, and print which seeds that takes.
    #[arg(long, exclusive = true)]
    cover: bool,
    /// Print the totals as JSON.
    #[arg(long)]
    json: bool,
    /// Append the result to this file, usually chaos-tests/ledger.csv.
    #[arg(long)]
    ledger: Option<PathBuf>,
}

pub fn main(arguments: Arguments) -> anyhow::Result<()> {
    let Arguments { seed, seeds, minutes, within, liar, flaw, tell_from, days, cover, json, ledger } =
        arguments;
    stead_proto::sign::mock::switch_on();
    for (_, rule) in FLAWS.into_iter().filter(|(name, _)| flaw.as_deref() == Some(name)) {
        rule.switch_off();
    }
    if cover {
        let seeds = coverage::cover(|seed, covered| drop(writeln!(stdout(), "{seed}: {covered:?}")));
        return Ok(writeln!(stdout(), "keep these seeds: {:?}", seeds.map_err(anyhow::Error::msg)?)?);
    }
    if let Some(days) = days {
        return live_for(seed, days, json);
    }
    let (lasts, play, flag) = (
        Duration::from_secs(60 * minutes),
        if liar { play_with_liar } else { play },
        if liar { " --liar" } else { "" },
    );
    let Some(seeds) = seeds else {
        let step_log = tell_from.map_or_else(StepLog::default, |from| StepLog::of(1_000 * from, u64::MAX));
        writeln!(stdout(), "{}", serde_json::to_string(&play(seed, lasts, step_log))?)?;
        return Ok(());
    };
    let (begun, shows) = (Instant::now(), stderr().is_terminal());
    let within = Duration::from_secs(60 * within);
    let found = search(&Search { seed, seeds, lasts, within, play }, |found| {
        if shows {
            let _ = write!(
                stderr(),
                "\r{} of {seeds} runs, {:.0} cluster-hours",
                found.runs,
                found.cluster_hours()
            );
        }
    })?;
    if shows {
        writeln!(stderr())?;
    }
    let (runs, sum, failures) = (found.runs, &found.sum, &found.failures);
    let violations = u64::try_from(failures.len())?;
    let marks: BTreeMap<String, u64> =
        Mark::ALL.iter().map(|mark| (format!("{mark:?}"), mark.hits())).collect();
    if json {
        let value = serde_json::json!({ "runs": runs, "sum": sum, "marks": marks, "failures": failures });
        writeln!(stdout(), "{value}")?;
    } else {
        let seconds = begun.elapsed().as_secs_f64();
        writeln!(
            stdout(),
            "{runs} runs, {:.1} cluster-hours in {seconds:.1} s: {} leaders, {} takeovers, {} commands, \
             {} link faults, {} hostile servers isolated, {violations} violations\n{:?}\n{marks:?}",
            found.cluster_hours(),
            sum.leaders,
            sum.takeovers,
            sum.entries,
            sum.link_faults,
            sum.isolated,
            sum.faults
        )?;
    }
    if let Some(file) = &ledger {
        let (faults, seeds, cluster_hours) = (sum.faults.clone(), runs, found.cluster_hours());
        Row { lane: "cores".into(), seeds, cluster_hours, faults, violations }.enter(file)?;
    }
    for (seed, why) in failures.iter().skip(1) {
        writeln!(stderr(), "seed {seed}: {why}")?;
    }
    match failures.first() {
        None => Ok(()),
        Some((seed, why)) => {
            bail!(
                "seed {seed}: {why}\ntrace it with: cargo sim cores{flag} --seed {seed} --minutes {minutes} --tell-from 0"
            )
        }
    }
}

/// Prints the size of each field of the cores, largest first.
fn live_for(seed: u64, days: u64, json: bool) -> anyhow::Result<()> {
    let shows = stderr().is_terminal();
    let life = live(seed, Duration::from_secs(86_400 * days), CALM, |part| {
        if shows {
            let _ = write!(stderr(), "\r{part} of 8 parts");
        }
    });
    if shows {
        writeln!(stderr())?;
    }
    if json {
        writeln!(stdout(), "{}", serde_json::to_string(&life)?)?;
    } else {
        writeln!(
            stdout(),
            "{days} days, {} takeovers, {} entries; bytes of debug output per field in the largest core, \
             minimum in each eighth of the run:",
            life.takeovers,
            life.entries
        )?;
        let mut kept: Vec<_> = life.kept.iter().collect();
        kept.sort_by_key(|(_, kept)| std::cmp::Reverse(kept.0.last().copied()));
        for (field, kept) in kept {
            let parts: String = kept.0.iter().map(|bytes| format!("{bytes:>9}")).collect();
            writeln!(stdout(), "{field:<16}{parts}{}", if kept.grows() { "  grows" } else { "" })?;
        }
    }
    let growing: Vec<_> = life.growing().map(|(field, _)| field).collect();
    ensure!(life.violation.is_none(), "{}", life.violation.unwrap_or_default());
    ensure!(growing.is_empty(), "still growing in the second half: {}", growing.join(", "));
    Ok(())
}
