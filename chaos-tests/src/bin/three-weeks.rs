//! Simulates three weeks without the operator, and prints the availability for visitors and the worst seeds.

use anyhow::ensure;
use chaos_tests::flood;
use chaos_tests::lab::one_hour;
use chaos_tests::sim::three_weeks::{HOUR_MS, MINUTE_MS, Outcome, Pace, Summary, play};
use chaos_tests::vopr::step_log::StepLog;
use clap::Parser;
use std::io::{self, Write, stderr, stdout};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

const PROGRESS_EVERY: Duration = Duration::from_secs(10);

/// Simulate 21 days in which servers, a disk, a token, the application and a provider fail, and nobody helps.
///
/// Each seed runs twice, whole and coarse, and both are compared. Example: three-weeks --seeds 1000 --coarse
#[derive(Debug, Parser)]
struct Arguments {
    /// The number of seeds. They run on all CPUs.
    #[arg(long, default_value_t = 1)]
    seeds: u64,
    /// The first seed; the others follow.
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Run only the coarse model, which skips quiet hours.
    #[arg(long)]
    coarse: bool,
    /// Show the faults of this many of the worst seeds.
    #[arg(long, default_value_t = 3)]
    worst: usize,
    /// Print each step of the first seed.
    #[arg(long, conflicts_with = "seeds", requires = "coarse")]
    trace: bool,
    /// Print each run as a line of JSON, as soon as it ends.
    #[arg(long)]
    json: bool,
    /// Run the same faults in real time instead, with real servers, and write the mesh's report to this file. Needs root.
    #[arg(long, value_name = "REPORT.html", conflicts_with_all = ["seeds", "first", "coarse", "worst", "json"])]
    lab: Option<PathBuf>,
    /// How long the faults in the lab go on.
    #[arg(long, default_value_t = 60, requires = "lab", value_parser = clap::value_parser!(u64).range(20..=600))]
    minutes: u64,
}

fn main() -> anyhow::Result<ExitCode> {
    // The lab deploys this program under the name `stead`.
    let program = std::env::current_exe()?;
    if program.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"stead")) {
        return Ok(flood::part(&Vec::from_iter(std::env::args_os())).unwrap_or_else(stead::main));
    }
    let arguments = Arguments::parse();
    match &arguments.lab {
        Some(out) => one_hour::play(&program, out, Duration::from_secs(60 * arguments.minutes))?,
        None => simulate(&arguments)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn simulate(arguments: &Arguments) -> anyhow::Result<()> {
    stead_proto::sign::mock::switch_on();
    let coarse = play_all(arguments, Pace::Coarse)?;
    let whole = if arguments.coarse { Vec::new() } else { play_all(arguments, Pace::Whole)? };
    if !arguments.json {
        print("coarse", &coarse, arguments.worst)?;
        print("whole", &whole, arguments.worst)?;
        compare(&whole, &coarse)?;
    }
    ensure!(
        [coarse, whole].iter().filter_map(|outcomes| Summary::of(outcomes)).all(|it| it.meets_goal()),
        "the goal is missed: 99.99 % at the median, 99.9 % at worst, no write lost. Trace a seed with: three-weeks --coarse --trace --first SEED"
    );
    Ok(())
}

/// Returns the outcomes in the order of their seeds.
fn play_all(arguments: &Arguments, pace: Pace) -> anyhow::Result<Vec<Outcome>> {
    let &Arguments { seeds, first, trace, json, .. } = arguments;
    let (next, mut shown, mut outcomes) = (AtomicU64::new(0), Instant::now(), Vec::new());
    thread::scope(|all| {
        let (sender, finished) = mpsc::channel();
        for _ in 0..thread::available_parallelism()?.get() {
            let (sender, next) = (sender.clone(), &next);
            all.spawn(move || {
                let numbers = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
                let step_log = if trace { StepLog::of(0, u64::MAX) } else { StepLog::default() };
                let mut numbers = numbers.take_while(|number| *number < seeds);
                numbers.try_for_each(|number| {
                    sender.send(play(first.wrapping_add(number), pace, step_log.clone())).ok()
                })
            });
        }
        drop(sender);
        if pace == Pace::Whole {
            writeln!(stderr(), "running {seeds} whole seeds; each takes minutes")?;
        }
        for outcome in finished {
            if json {
                writeln!(stdout(), "{}", serde_json::to_string(&outcome)?)?;
            }
            outcomes.push(outcome);
            if shown.elapsed() >= PROGRESS_EVERY {
                shown = Instant::now();
                writeln!(stderr(), "{} of {seeds} seeds", outcomes.len())?;
            }
        }
        anyhow::Ok(())
    })?;
    outcomes.sort_by_key(|outcome| outcome.seed);
    Ok(outcomes)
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
    sorted.sort_by_key(|it| std::cmp::Reverse((it.writes_lost, it.down())));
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
    let mut differences = Vec::from_iter(
        whole.iter().zip(coarse).map(|(one, other)| (one.down().abs_diff(other.down()), one.seed)),
    );
    differences.sort_unstable();
    let Some(((median, _), (largest, seed))) = differences.get(differences.len() / 2).zip(differences.last())
    else {
        return Ok(());
    };
    writeln!(
        stdout(),
        "the outage of a seed differs between whole and coarse by {median:.1?} at the median, and by {largest:.1?} for seed {seed}"
    )
}
