//! Simulates whole meshes in virtual time, one process per seed. Prints the command that repeats a failure.

use crate::{find_step, sys};
use anyhow::{Context, bail};
use clap::Args;
use std::io::{IsTerminal, Write, stderr, stdout};
use std::path::PathBuf;
use std::time::Duration;
use stead_sim::mesh::fleet::{Fleet, Found};
use stead_sim::mesh::outcome::Printed;
use stead_sim::mesh::step_log::StepLog;
use stead_sim::tally::Row;
use stead_vopr::agents::flaw::Flaw;
use stead_vopr::agents::{Run, Schedule, play};

/// Simulate whole meshes in virtual time: real agents on faulty disks, clocks and links.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The seed of the run, or of the first one.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Run this many seeds on all CPUs and print the totals.
    #[arg(long)]
    seeds: Option<u64>,
    /// How long the faults of a run go on, in virtual minutes.
    #[arg(long, default_value_t = 30)]
    minutes: u64,
    /// Instead of random faults, restore a server from an old image while the only other one with the newest commands is down.
    #[arg(long, conflicts_with_all = ["seeds", "minutes", "tell_until"])]
    old_image: bool,
    /// Plant a known bug, which the search must find. `help` lists the names.
    #[arg(long)]
    flaw: Option<String>,
    /// Trace a single run from this virtual second on. RUST_LOG adds the agents' logs.
    #[arg(long)]
    tell_from: Option<u64>,
    /// End the trace at this virtual second.
    #[arg(long, default_value_t = u64::MAX / 1_000)]
    tell_to: u64,
    /// Trace the ten virtual seconds up to the first step that contains this text, such as "is lost for
    /// good".
    #[arg(long, value_name = "TEXT", conflicts_with_all = ["tell_from", "seeds"])]
    tell_until: Option<String>,
    /// Start no new run after this many real minutes.
    #[arg(long, default_value_t = 60)]
    within: u64,
    /// Print the totals as JSON. A single run always prints JSON.
    #[arg(long)]
    json: bool,
    /// Append the result to this file, usually chaos-tests/ledger.csv.
    #[arg(long)]
    ledger: Option<PathBuf>,
}

pub(crate) fn main(arguments: Arguments) -> anyhow::Result<()> {
    match arguments.seeds {
        None => one(&arguments),
        Some(seeds) => many(&arguments, seeds),
    }
}

fn one(arguments: &Arguments) -> anyhow::Result<()> {
    let seed = arguments.seed;
    let lasts = Duration::from_secs(60 * arguments.minutes);
    let schedule = if arguments.old_image { Schedule::OldImage } else { Schedule::Random(lasts) };
    let run = Run {
        seed,
        schedule,
        flaw: arguments.flaw.as_deref().map(flaw_named).transpose()?,
        step_log: step_log(arguments)?,
    };
    if arguments.tell_from.is_some() || arguments.tell_until.is_some() {
        // Each hash map changes the keys of the next one on its thread, and so the run.
        std::thread::scope(|scope| drop(scope.spawn(print_logs)));
    }
    sys::seed(seed);
    stead_proto::sign::mock::switch_on();
    let dir =
        tempfile::Builder::new().prefix("vopr-").tempdir().context("create a directory for the hosts")?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build()?;
    let outcome = runtime.block_on(play(run, dir.path()))?;
    let cpu = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    let cpu_ms =
        Duration::try_from(cpu).map_or(0, |time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
    writeln!(stdout(), "{}", serde_json::to_string(&Printed { outcome: outcome.clone(), cpu_ms })?)?;
    match outcome.violation {
        None => Ok(()),
        Some(violation) => bail!("seed {seed}: {violation}"),
    }
}

fn print_logs() {
    let silence = tracing_subscriber::filter::LevelFilter::OFF.into();
    let filter = tracing_subscriber::EnvFilter::builder().with_default_directive(silence).from_env_lossy();
    tracing_subscriber::fmt().with_env_filter(filter).without_time().with_ansi(false).init();
}

fn step_log(arguments: &Arguments) -> anyhow::Result<StepLog> {
    let Arguments { seed, minutes, flaw, tell_from, tell_until, tell_to, .. } = arguments;
    if let Some(text) = tell_until {
        let mut run = ["--seed".into(), seed.to_string(), "--minutes".into(), minutes.to_string()].to_vec();
        run.extend(flaw.iter().flat_map(|flaw| ["--flaw".into(), flaw.clone()]));
        let at_ms = find_step::find(&run, text)?;
        return Ok(StepLog::of(at_ms.saturating_sub(find_step::BEFORE_MS), at_ms));
    }
    Ok(tell_from.map_or_else(StepLog::default, |from| StepLog::of(1_000 * from, 1_000 * tell_to)))
}

fn flaw_named(name: &str) -> anyhow::Result<Flaw> {
    let names = Flaw::ALL.map(|(_, name)| name).join(", ");
    Flaw::named(name).with_context(|| format!("--flaw takes one of {names}"))
}

fn many(arguments: &Arguments, seeds: u64) -> anyhow::Result<()> {
    let fleet = Fleet {
        program: std::env::current_exe()?,
        simulation: "vopr",
        seed: arguments.seed,
        seeds,
        minutes: arguments.minutes,
        flaw: arguments.flaw.clone(),
        within: Duration::from_secs(60 * arguments.within),
    };
    let shows = stderr().is_terminal();
    let found = fleet.play(|found| {
        if shows {
            let (runs, hours, failures) = (found.runs, found.cluster_hours(), found.failures.len());
            let _ =
                write!(stderr(), "\r{runs} of {seeds} runs, {hours:.1} cluster-hours, {failures} failures");
        }
    })?;
    if shows {
        writeln!(stderr())?;
    }
    if arguments.json {
        writeln!(
            stdout(),
            "{}",
            serde_json::json!({ "runs": found.runs, "sum": found.sum, "failures": found.failures })
        )?;
    } else {
        print_table(&found)?;
    }
    if let Some(file) = &arguments.ledger {
        let (faults, violations) = (found.sum.faults.clone(), u64::try_from(found.failures.len())?);
        let (seeds, cluster_hours) = (found.runs, found.cluster_hours());
        Row { lane: "mesh".into(), seeds, cluster_hours, faults, violations }.enter(file)?;
    }
    match found.failures.first() {
        None => Ok(()),
        Some((seed, why)) => {
            let minutes = arguments.minutes;
            bail!("seed {seed}: {why}\nrepeat it with: cargo sim vopr --seed {seed} --minutes {minutes}")
        }
    }
}

fn print_table(found: &Found) -> anyhow::Result<()> {
    let (sum, out) = (&found.sum, &mut stdout());
    let speed = found.cluster_hours() / Duration::from_millis(found.cpu_ms).as_secs_f64() * 60.0;
    let rows = [
        ("runs", found.runs),
        ("leaders", sum.leaders),
        ("takeovers", sum.takeovers),
        ("commands", sum.entries),
        ("commands acknowledged", sum.acked),
        ("link faults", sum.link_faults),
        ("hostile servers isolated", sum.isolated),
    ];
    writeln!(out, "{:>10.1}  cluster-hours, {speed:.1} per CPU minute", found.cluster_hours())?;
    for (name, count) in rows {
        writeln!(out, "{count:>10}  {name}")?;
    }
    for (fault, count) in &sum.faults {
        writeln!(out, "{count:>10}  {fault}")?;
    }
    writeln!(out, "{:>10}  violations", found.failures.len())?;
    for (seed, why) in &found.failures {
        writeln!(out, "seed {seed}: {why}")?;
    }
    Ok(())
}
