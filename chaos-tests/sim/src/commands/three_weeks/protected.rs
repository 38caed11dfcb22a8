//! Runs the protected site, and prints the minutes of downtime for each seed and what has broken the promise.

use super::{Arguments, on_all_cpus};
use crate::three_weeks::protected::{Episode, FLAWS, Outcome, Summary, play};
use anyhow::{Context as _, ensure};
use std::cmp::Reverse;
use std::io::{self, Write, stdout};
use std::time::Duration;

pub(super) fn main(arguments: &Arguments, seeds: &[u64]) -> anyhow::Result<()> {
    for (_, rule) in FLAWS.into_iter().filter(|(name, _)| arguments.flaw.as_deref() == Some(name)) {
        rule.switch_off();
    }
    let print_line = |outcome: &Outcome| {
        if !arguments.json {
            writeln!(stdout(), "{}", line_of(outcome))?;
        }
        Ok(())
    };
    let mut outcomes = on_all_cpus(arguments, seeds, play, print_line)?;
    let summary = Summary::of(&outcomes).context("no seed was run")?;
    if !arguments.json {
        outcomes.sort_by_key(|run| Reverse((run.violation.is_some(), run.breaks_promise(), run.down)));
        outcomes.iter().take(arguments.worst).try_for_each(print_episodes)?;
        print_summary(&summary)?;
    }
    ensure!(
        summary.meets_goal(),
        "a rule of safety or the promise is broken. Trace a seed with: cargo sim three-weeks --protected --trace --first SEED"
    );
    Ok(())
}

fn line_of(outcome: &Outcome) -> String {
    let faults: usize = outcome.episodes.iter().map(|episode| episode.faults).sum();
    let verdict = match &outcome.violation {
        Some(violation) => format!("; {violation}"),
        None if outcome.breaks_promise() => "; the promise is broken".into(),
        None => String::new(),
    };
    format!("seed {}: {faults} faults, down for {:.1} min{verdict}", outcome.seed, minutes(outcome.down))
}

fn print_episodes(outcome: &Outcome) -> io::Result<()> {
    let mut out = stdout().lock();
    writeln!(out, "\n{}", line_of(outcome))?;
    for Episode { at_ms, events, down, messages, broken, .. } in &outcome.episodes {
        let day = Duration::from_millis(*at_ms).as_secs_f64() / 86_400.0;
        writeln!(out, "  day {day:.1}: down for {:.1} min", minutes(*down))?;
        for (at_ms, what) in events {
            writeln!(out, "    {:>6} s  {what}", at_ms / 1_000)?;
        }
        for title in messages {
            writeln!(out, "    told      {title}")?;
        }
        for (_, what) in broken {
            writeln!(out, "    BROKEN    {what}")?;
        }
    }
    Ok(())
}

fn print_summary(summary: &Summary) -> io::Result<()> {
    let Summary { runs, faults, messages, lossy_takeovers, runs_with_broken_promise, violations, .. } =
        summary;
    let Summary { single_faults, noisy_faults, .. } = summary;
    writeln!(
        stdout(),
        "\n{runs} seeds with {faults} faults: down for {:.1} min at the median, and {:.1} min at worst; {messages} notifications, \
         and too many for {noisy_faults} of {single_faults} single faults; \
         {lossy_takeovers} takeovers have lost commits; {runs_with_broken_promise} seeds break the promise, and {violations} a rule of safety",
        minutes(summary.median_down),
        minutes(summary.worst_down)
    )
}

fn minutes(span: Duration) -> f64 {
    span.as_secs_f64() / 60.0
}
