//! Simulates three weeks without the operator, and prints the availability for visitors and the worst seeds.

mod protected;

use crate::mesh::step_log::StepLog;
use crate::three_weeks::protected::FLAWS;
use crate::three_weeks::{HOUR_MS, MINUTE_MS, Outcome, Pace, Record, Summary, play};
use anyhow::ensure;
use clap::Args;
use serde::Serialize;
use std::io::{self, Write, stderr, stdout};
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

const PROGRESS_EVERY: Duration = Duration::from_secs(10);

/// Simulate 21 days in which servers, a disk, a token, the application and a provider fail, and nobody helps.
///
/// Without --coarse or --protected, each seed runs twice, whole and coarse, and both are compared.
///
/// Example: cargo sim three-weeks --protected --seeds 100
#[derive(Debug, Args)]
pub struct Arguments {
    /// The number of seeds. They run on all CPUs.
    #[arg(long, default_value_t = 1)]
    seeds: u64,
    /// The first seed; the others follow.
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Run only the coarse model, which skips quiet hours.
    #[arg(long, group = "skips")]
    coarse: bool,
    /// Run the site that `stead protect` makes, with at least 20 faults, and check that it needs no command. It skips quiet hours.
    #[arg(long, group = "skips")]
    protected: bool,
    /// Switch one rule off, to see that the protected site's runs notice.
    #[arg(long, requires = "protected", value_parser = FLAWS.map(|(name, _)| name))]
    flaw: Option<String>,
    /// Keep finished whole runs in this file, and do not repeat those that it has.
    #[arg(long, value_name = "FILE", conflicts_with = "skips")]
    record: Option<PathBuf>,
    /// Show the faults of this many of the worst seeds.
    #[arg(long, default_value_t = 3)]
    worst: usize,
    /// Print each step of the first seed.
    #[arg(long, conflicts_with = "seeds", requires = "skips")]
    trace: bool,
    /// Print each run as a line of JSON, as soon as it ends.
    #[arg(long)]
    json: bool,
}

pub fn main(arguments: &Arguments) -> anyhow::Result<()> {
    stead_proto::sign::mock::switch_on();
    let record = arguments.record.as_deref().map(Record::open).transpose()?;
    let seeds = Vec::from_iter((0..arguments.seeds).map(|number| arguments.first.wrapping_add(number)));
    if arguments.protected {
        return protected::main(arguments, &seeds);
    }
    let coarse = play_all(arguments, Pace::Coarse, &seeds, |_| Ok(()))?;
    let whole = if arguments.coarse { Vec::new() } else { play_whole(arguments, &coarse, record)? };
    if !arguments.json {
        print("coarse", &coarse, arguments.worst)?;
        print("whole", &whole, arguments.worst)?;
        compare(&whole, &coarse)?;
    }
    ensure!(
        [coarse, whole]
            .iter()
            .filter_map(|outcomes| Summary::of(outcomes))
            .all(|summary| summary.meets_goal()),
        "the goal is missed: 99.99 % at the median, 99.9 % at worst, no write lost. Trace a seed with: cargo sim three-weeks --coarse --trace --first SEED"
    );
    Ok(())
}

/// The whole run for each coarse one, in the order of their seeds.
fn play_whole(
    arguments: &Arguments,
    coarse: &[Outcome],
    mut record: Option<Record>,
) -> anyhow::Result<Vec<Outcome>> {
    let mut whole = Vec::from_iter(coarse.iter().filter_map(|run| record.as_ref()?.whole(run)));
    let seeds = Vec::from_iter(
        coarse.iter().map(|run| run.seed).filter(|seed| whole.iter().all(|run| run.seed != *seed)),
    );
    whole.iter().try_for_each(|outcome| print_json(arguments, outcome))?;
    if !seeds.is_empty() {
        writeln!(
            stderr(),
            "running {} of {} whole seeds; each takes one CPU for about ten minutes",
            seeds.len(),
            coarse.len()
        )?;
    }
    whole.extend(play_all(arguments, Pace::Whole, &seeds, |outcome| {
        let both = record.as_mut().zip(coarse.iter().find(|run| run.seed == outcome.seed));
        both.map_or(Ok(()), |(record, coarse)| record.add(outcome.clone(), coarse.clone()))
    })?);
    whole.sort_by_key(|outcome| outcome.seed);
    Ok(whole)
}

/// Calls `keep` as soon as a run ends. Returns the outcomes in the order of their seeds.
fn play_all(
    arguments: &Arguments,
    pace: Pace,
    seeds: &[u64],
    mut keep: impl FnMut(&Outcome) -> anyhow::Result<()>,
) -> anyhow::Result<Vec<Outcome>> {
    let mut outcomes = on_all_cpus(arguments, seeds, |seed, step_log| play(seed, pace, step_log), &mut keep)?;
    outcomes.sort_by_key(|outcome| outcome.seed);
    Ok(outcomes)
}

/// Returns the outcomes in the order in which their runs have ended.
fn on_all_cpus<T: Send + Serialize>(
    arguments: &Arguments,
    seeds: &[u64],
    play: impl Fn(u64, StepLog) -> T + Sync,
    mut keep: impl FnMut(&T) -> anyhow::Result<()>,
) -> anyhow::Result<Vec<T>> {
    let (next, mut shown, mut outcomes) = (AtomicUsize::new(0), Instant::now(), Vec::new());
    thread::scope(|all| {
        let (sender, finished) = mpsc::channel();
        for _ in 0..thread::available_parallelism()?.get() {
            let (sender, next, play) = (sender.clone(), &next, &play);
            all.spawn(move || {
                let step_log = if arguments.trace { StepLog::of(0, u64::MAX) } else { StepLog::default() };
                let mut seeds = std::iter::from_fn(|| seeds.get(next.fetch_add(1, Ordering::Relaxed)));
                seeds.try_for_each(|seed| sender.send(play(*seed, step_log.clone())).ok())
            });
        }
        drop(sender);
        for outcome in finished {
            keep(&outcome)?;
            print_json(arguments, &outcome)?;
            outcomes.push(outcome);
            if shown.elapsed() >= PROGRESS_EVERY {
                shown = Instant::now();
                writeln!(stderr(), "{} of {} seeds", outcomes.len(), seeds.len())?;
            }
        }
        anyhow::Ok(())
    })?;
    Ok(outcomes)
}

fn print_json(arguments: &Arguments, outcome: &impl Serialize) -> anyhow::Result<()> {
    if arguments.json {
        writeln!(stdout(), "{}", serde_json::to_string(outcome)?)?;
    }
    Ok(())
}

fn print(pace: &str, outcomes: &[Outcome], worst: usize) -> io::Result<()> {
    let Some(Summary { runs, median_percent, worst_percent, writes, writes_lost, violations }) =
        Summary::of(outcomes)
    else {
        return Ok(());
    };
    let (mut out, mut sorted) = (stdout().lock(), Vec::from_iter(outcomes));
    writeln!(
        out,
        "{runs} {pace} seeds: available {median_percent:.4} % at the median, {worst_percent:.4} % at worst; \
         {writes_lost} of {writes} acknowledged writes lost, {violations} violations"
    )?;
    sorted.sort_by_key(|run| std::cmp::Reverse((run.writes_lost, run.down())));
    let seconds = |us: u64| Duration::from_micros(us).as_secs_f64();
    for outcome in sorted.into_iter().take(worst) {
        let causes = Vec::from_iter(
            outcome.down_us.iter().map(|(cause, us)| format!("{} {:.0} s", cause.as_str(), seconds(*us))),
        );
        let Outcome { seed, rebuilds, .. } = outcome;
        writeln!(
            out,
            "\n  seed {seed}: {:.4} %, {rebuilds} rebuilds; {}",
            outcome.available_percent(),
            causes.join(", ")
        )?;
        for (at_ms, fault, victim, down_us) in &outcome.faults {
            let (hours, minutes) = (at_ms / HOUR_MS, at_ms % HOUR_MS / MINUTE_MS);
            let what = format!("{} ({victim})", fault.as_str());
            writeln!(
                out,
                "    day {:>2} {:02}:{minutes:02}  {what:<36} then down for {:.1} s",
                hours / 24 + 1,
                hours % 24,
                seconds(*down_us)
            )?;
        }
        outcome.violation.iter().try_for_each(|violation| writeln!(out, "    {violation}"))?;
    }
    writeln!(out)
}

fn compare(whole: &[Outcome], coarse: &[Outcome]) -> io::Result<()> {
    for (is_same, victims) in [(true, "the same victims"), (false, "other victims")] {
        let pairs = whole.iter().zip(coarse).filter(|(one, other)| one.has_same_victims(other) == is_same);
        let mut differences =
            Vec::from_iter(pairs.map(|(one, other)| (one.down().abs_diff(other.down()), one.seed)));
        differences.sort_unstable();
        if let Some(((median, _), (largest, seed))) =
            differences.get(differences.len() / 2).zip(differences.last())
        {
            writeln!(
                stdout(),
                "{} seeds have {victims} whole and coarse: the time without service differs by {median:.1?} at the median, \
                 and by {largest:.1?} for seed {seed}",
                differences.len()
            )?;
        }
    }
    Ok(())
}
