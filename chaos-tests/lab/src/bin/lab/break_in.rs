//! Replays a break-in on servers with a real sshd, and measures the firewall and the checks of system files.
//!
//!     cargo lab break-in
//!
//! Needs root, sshd, PostgreSQL and nftables.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::ensure;
use clap::Args;
use stead_lab::lab::host::break_in::{CHANGES, RIVALS, enter, stay};
use stead_lab::lab::host::{HostLab, firewall, ordinary};
use stead_proto::limits::FIREWALL_TRIAL_MS_MAX;

/// Break into a server, with a firewall and without one.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// How often each change is made.
    #[arg(long, default_value_t = 10)]
    rounds: usize,
    /// The Debian that each server starts from. It is not changed.
    #[arg(long, value_name = "DIRECTORY", default_value = "/")]
    root: PathBuf,
    /// Also ask AIDE and rkhunter, which must be installed in that Debian.
    #[arg(long)]
    rivals: bool,
    /// Instead, make ordinary changes and count the alarms. This downloads packages.
    #[arg(long, conflicts_with = "rivals")]
    ordinary: bool,
    /// Instead, apply wrong rules and disturb the firewall.
    #[arg(long, conflicts_with_all = ["rivals", "ordinary"])]
    firewall: bool,
}

pub(crate) fn main(options: Options) -> anyhow::Result<ExitCode> {
    let mut lab = HostLab::begin(&std::env::current_exe()?.to_string_lossy(), &options.root.canonicalize()?)?;
    match options {
        Options { ordinary: true, .. } => count_alarms(&mut lab)?,
        Options { firewall: true, .. } => disturb_the_firewall(&mut lab)?,
        Options { rounds, rivals, .. } => break_in(&mut lab, rounds, if rivals { &RIVALS } else { &[] })?,
    }
    Ok(ExitCode::SUCCESS)
}

fn break_in(lab: &mut HostLab, rounds: usize, rivals: &[(&str, &str, &str)]) -> anyhow::Result<()> {
    let victim = enter(lab)?;
    println!(
        "With the default firewall, the attacker did not get in. Without it, he did, and the site moved."
    );
    let victim = (victim + 1) % 3;
    for (name, prepare, _) in rivals {
        eprintln!("{name} records its baseline");
        lab.on(victim, prepare)?;
    }
    let round = |number| {
        eprintln!("round {number} of {rounds}");
        stay(lab, victim)
    };
    let times = (1..=rounds).map(round).collect::<anyhow::Result<Vec<_>>>()?;
    let mut reports = Vec::new();
    for (name, _, check) in rivals {
        let begun = Instant::now();
        reports.push((name, lab.on(victim, check)?));
        println!("one check by {name} takes {:.0?}", begun.elapsed());
    }
    for (place, (name, _, path)) in CHANGES.iter().enumerate() {
        let slowest = times.iter().filter_map(|round| round.get(place)).max().copied().unwrap_or_default();
        let found = |(rival, report): &(_, String)| {
            format!("; {rival}: {}", if report.contains(path) { "found" } else { "missed" })
        };
        println!(
            "{name:28} notified after at most {slowest:.2?}{}",
            String::from_iter(reports.iter().map(found))
        );
    }
    let mut all = times.concat();
    all.sort();
    let [p50, p99] =
        [50, 99].map(|percent| all.get((all.len() * percent).div_ceil(100).saturating_sub(1)).copied());
    println!(
        "{} changes: p50 {:.2?}, p99 {:.2?}",
        all.len(),
        p50.unwrap_or_default(),
        p99.unwrap_or_default()
    );
    Ok(())
}

fn count_alarms(lab: &mut HostLab) -> anyhow::Result<()> {
    ordinary::edit_a_unit(lab, 1)?;
    println!("an edited unit, unannounced: reported once, and closed by `stead accept`");
    ordinary::announced_changes(lab, 1)?;
    println!("an edited unit and a new administrator, after `stead accept --later`: no alarm");
    let mut count = 0;
    for (name, script) in ordinary::WITHOUT_NETWORK.iter().chain(&ordinary::WITH_NETWORK) {
        let alarms = ordinary::alarms(lab, 0, script)?;
        println!("{name}: {}", if alarms.is_empty() { "no alarm".into() } else { alarms.join("; ") });
        count += alarms.len();
    }
    ensure!(count == 0, "{count} false alarms");
    Ok(())
}

fn disturb_the_firewall(lab: &mut HostLab) -> anyhow::Result<()> {
    let [by_parser, by_servers] = firewall::wrong_rules(lab)?;
    println!(
        "wrong rule sets: {by_parser} refused as invalid, {by_servers} because they would lock the operator out"
    );
    firewall::failed_trial(lab)?;
    println!("rules that only look right: the trial failed, and was ended");
    firewall::suggested_rules(lab)?;
    eprintln!("waiting for the end of a trial");
    let closed_for = firewall::abandoned_trial(lab, Duration::from_millis(FIREWALL_TRIAL_MS_MAX.into()))?;
    println!("a trial without operator and agent: SSH was closed for {closed_for:.1?}");
    for (name, open) in firewall::disturbances(lab)? {
        println!(
            "{name}: {}",
            open.map_or_else(|| "never open".into(), |open| format!("open for {open:.0?}"))
        );
    }
    firewall::guessed_passwords(lab)?;
    println!("guessed passwords: the attacker is banned everywhere; the operator and a peer are not");
    Ok(())
}
