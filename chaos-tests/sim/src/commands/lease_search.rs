//! Tries to break the lease with random schedules; prints a seed that does, and replays it.

use crate::lease_search::oracle::Checks;
use crate::lease_search::world::{self, Tracing};
use crate::lease_search::{Found, Search, search};
use crate::tally::Row;
use anyhow::bail;
use clap::{Args, ValueEnum};
use std::io::{IsTerminal, Write, stderr, stdout};
use std::path::PathBuf;
use std::time::{Duration, Instant};
use stead_proto::lease::{Rule, Rules};

/// Search random schedules for violations of lease safety.
#[derive(Debug, Args)]
pub struct Arguments {
    /// How many schedules to run.
    #[arg(long, default_value_t = 100_000)]
    schedules: u64,
    /// The seed from which each schedule's seed is derived.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Disable a rule. The search must then find a violation.
    #[arg(long)]
    without: Vec<Weakness>,
    /// Check only for two holders, not for decreasing epochs or unserved endpoints.
    #[arg(long)]
    two_holders: bool,
    /// Run the schedule with this seed and print its steps.
    #[arg(long)]
    replay: Option<u64>,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
    /// Append the result to this file, usually chaos-tests/ledger.csv.
    #[arg(long)]
    ledger: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Weakness {
    /// Two-voter mode.
    #[value(name = "P1")]
    P1,
    /// Lease and membership.
    #[value(name = "P2")]
    P2,
    /// Silence after a restart without a record.
    #[value(name = "P7")]
    P7,
    /// That silence counts from the boot, although an agent has run since.
    #[value(name = "P7-boot")]
    P7Boot,
    /// Released and expired epochs are never reused.
    #[value(name = "P8")]
    P8,
    /// Promises are recorded before they are given (the other half of P8).
    #[value(name = "P8-record")]
    P8Record,
    /// Voters do not change while the tiebreaker is active.
    #[value(name = "P14-mode")]
    P14Mode,
    /// The third vote's lifetime starts at its request.
    #[value(name = "P14-expiry")]
    P14Expiry,
    /// Only a stale ticket is replaced.
    #[value(name = "P14-wait")]
    P14Wait,
    /// The record is emptied after the last lease.
    #[value(name = "P14-release")]
    P14Release,
    /// Voters agree to a prolonged lease without prolonging their promises.
    #[value(name = "P15")]
    P15,
    /// An agreement counts for the length that the holder wants now.
    #[value(name = "P18-echo")]
    P18Echo,
    /// A shorter promise replaces a longer one.
    #[value(name = "P18-longest")]
    P18Longest,
    /// Three voters become one in a single change.
    #[value(name = "P19")]
    P19,
}

pub fn main(arguments: Arguments) -> anyhow::Result<()> {
    let rules = arguments.without.iter().fold(Rules::SOUND, |rules, weakness| rules.without(rule(*weakness)));
    let checks = if arguments.two_holders { Checks::TwoHolders } else { Checks::Everything };
    if let Some(seed) = arguments.replay {
        return replay(seed, rules, checks);
    }
    let Arguments { schedules, seed, json, .. } = arguments;
    let started = Instant::now();
    let shows = stderr().is_terminal();
    let found = search(&Search { schedules, seed, rules, checks }, |done| {
        if shows && done.is_multiple_of(1_024) {
            let _ = write!(stderr(), "\r{done} of {schedules} schedules, {} s", started.elapsed().as_secs());
        }
    });
    if shows {
        writeln!(stderr())?;
    }
    let elapsed_ms = started.elapsed().as_millis();
    if json {
        print_json(&found, seed, elapsed_ms)?
    } else {
        print_words(&found, elapsed_ms)?
    }
    if let Some(file) = &arguments.ledger {
        let cluster_hours = Duration::from_nanos(found.seen.simulated_ns).as_secs_f64() / 3_600.0;
        let violations = u64::from(found.failure.is_some());
        let row =
            Row { lane: "lease".into(), seeds: found.schedules, cluster_hours, violations, ..Row::default() };
        row.enter(file)?;
    }
    match (found.failure, arguments.without.is_empty()) {
        (None, true) | (Some(_), false) => Ok(()),
        (Some(_), true) => bail!("a schedule violates a lease invariant"),
        (None, false) => bail!("a rule was disabled, but no schedule found a violation"),
    }
}

const fn rule(weakness: Weakness) -> Rule {
    match weakness {
        Weakness::P1 => Rule::P1,
        Weakness::P2 => Rule::P2,
        Weakness::P7 => Rule::P7,
        Weakness::P7Boot => Rule::P7Boot,
        Weakness::P8 => Rule::P8,
        Weakness::P8Record => Rule::P8Record,
        Weakness::P14Mode => Rule::P14Mode,
        Weakness::P14Expiry => Rule::P14Expiry,
        Weakness::P14Wait => Rule::P14Wait,
        Weakness::P14Release => Rule::P14Release,
        Weakness::P15 => Rule::P15,
        Weakness::P18Echo => Rule::P18Echo,
        Weakness::P18Longest => Rule::P18Longest,
        Weakness::P19 => Rule::P19,
    }
}

fn replay(seed: u64, rules: Rules, checks: Checks) -> anyhow::Result<()> {
    let outcome = world::run(seed, rules, checks, Tracing::Steps);
    for line in &outcome.trace {
        writeln!(stdout(), "{line}")?;
    }
    writeln!(stdout(), "digest {:016x}", outcome.digest)?;
    Ok(())
}

fn print_words(found: &Found, elapsed_ms: u128) -> anyhow::Result<()> {
    let Found { schedules, seen, failure } = found;
    writeln!(
        stdout(),
        "{schedules} schedules in {elapsed_ms} ms: {} events, {} openings ({} changes of holder, {} in two-voter mode), \
         {} releases, {} refreshes, {} configurations\nsmallest gap after an expiry {} ns, longest wait for a holder after the faults {} ms",
        seen.events,
        seen.opens,
        seen.changes,
        seen.alone,
        seen.releases,
        seen.refreshes,
        seen.configs,
        seen.gap_ns_min.map_or_else(|| "-".to_owned(), |gap| gap.to_string()),
        seen.wait_ns_max / 1_000_000,
    )?;
    match failure {
        None => writeln!(stdout(), "0 violations")?,
        Some(failure) => writeln!(
            stdout(),
            "schedule {}: {}\nreplay it with --replay {}",
            failure.number,
            failure.violation,
            failure.seed
        )?,
    }
    Ok(())
}

fn print_json(found: &Found, seed: u64, elapsed_ms: u128) -> anyhow::Result<()> {
    let Found { schedules, seen, failure } = found;
    let failure = failure.map(|failure| {
        serde_json::json!({
            "schedule": failure.number,
            "seed": failure.seed,
            "violation": failure.violation.to_string(),
        })
    });
    let value = serde_json::json!({
        "schedules": schedules,
        "seed": seed,
        "elapsed_ms": u64::try_from(elapsed_ms)?,
        "events": seen.events,
        "openings": seen.opens,
        "holder_changes": seen.changes,
        "openings_in_two_voter_mode": seen.alone,
        "releases": seen.releases,
        "refreshes": seen.refreshes,
        "configurations": seen.configs,
        "gap_ns_min": seen.gap_ns_min,
        "wait_ns_max": seen.wait_ns_max,
        "failure": failure,
    });
    writeln!(stdout(), "{value}")?;
    Ok(())
}
