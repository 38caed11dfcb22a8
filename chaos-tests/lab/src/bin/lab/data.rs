//! Checks that no acknowledged commit is lost, on real PostgreSQL or MariaDB in network namespaces. Needs root.

use std::collections::BTreeMap;
use std::io::{Write as _, stdout};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, ValueEnum as _};
use stead_lab::lab::database::checker::Checker;
use stead_lab::lab::database::compare::compare;
use stead_lab::lab::database::fault::{Fault, Second, play};
use stead_lab::lab::database::{DatabaseLab, Disks, wiki};
use stead_proto::features::database::spec::{Alone, Engine};
use stead_sim::rng::Rng;

/// Inject faults into a database with a copy, and check every acknowledged commit.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// First each fault alone, then random pairs.
    #[arg(long, default_value_t = 32)]
    runs: usize,
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Use MariaDB instead of PostgreSQL.
    #[arg(long, conflicts_with_all = ["backup", "wiki"])]
    mariadb: bool,
    /// Use Oracle's MySQL, whose programs are in this directory.
    #[arg(long, value_name = "DIRECTORY", conflicts_with_all = ["backup", "wiki", "mariadb", "compare", "docker"])]
    mysql: Option<String>,
    /// Run PostgreSQL in Docker containers.
    #[arg(long, conflicts_with_all = ["backup", "wiki", "mariadb", "compare"])]
    docker: bool,
    /// At the end, make a backup and wait for its proof.
    #[arg(long, conflicts_with_all = ["backup", "wiki", "compare"])]
    prove: bool,
    /// Use only these faults, each alone.
    #[arg(long)]
    fault: Vec<Fault>,
    /// Follow each fault that is alone with this one.
    #[arg(long, value_name = "FAULT")]
    then: Option<Fault>,
    /// Instead, measure the backup and the proof of a database of about this size. Needs four times the room.
    #[arg(long, value_name = "MB")]
    backup: Option<u64>,
    /// Instead, lose each server of a MediaWiki in turn, while a user edits and uploads.
    #[arg(long, conflicts_with = "backup")]
    wiki: bool,
    /// Instead, lose the primary's server in each run, and so many times with each setup of Patroni and repmgr.
    #[arg(long, value_name = "RUNS", conflicts_with_all = ["backup", "wiki", "mariadb"])]
    compare: Option<usize>,
}

pub(crate) fn main(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let engine =
        if arguments.mariadb || arguments.mysql.is_some() { Engine::MariaDb } else { Engine::Postgres };
    let applies = |fault: &Fault| {
        fault.applies_to(engine) && (arguments.mysql.is_none() || *fault != Fault::CopyIsMaintained)
    };
    let all = Vec::from_iter(Fault::value_variants().iter().copied().filter(applies));
    let needs_disks = arguments.fault.is_empty()
        || arguments.fault.iter().chain(&arguments.then).any(|fault| fault.needs_disks());
    let is_measurement = arguments.backup.is_some() || arguments.compare.is_some() || arguments.wiki;
    let disks = if needs_disks && !is_measurement { Disks::Own } else { Disks::Shared };
    let mut rng = Rng::new(arguments.seed);
    let mut singles = all.iter().filter(|_| arguments.fault.is_empty()).chain(arguments.fault.iter().cycle());
    let mut lab = match &arguments.mysql {
        Some(programs) => DatabaseLab::begin_mysql(&std::env::current_exe()?, programs, disks)?,
        None => DatabaseLab::begin(&std::env::current_exe()?, engine, disks)?,
    };
    let progress = |step: &str| drop(writeln!(std::io::stderr(), "{step}"));
    let table = match (arguments.backup, arguments.compare) {
        (_, Some(runs)) => Some(compare(&mut lab, [arguments.runs, runs], progress)?),
        (Some(megabytes), None) => Some(lab.measure_backup(megabytes, progress)?),
        (None, None) => arguments.wiki.then(|| wiki::survive(&mut lab, progress)).transpose()?,
    };
    if let Some(table) = table {
        writeln!(stdout(), "\n{table}")?;
        return lab.end().map(|()| ExitCode::SUCCESS);
    }
    if arguments.docker {
        lab.use_containers()?;
    }
    lab.apply(Alone::Write)?;
    let (checker, mut pauses) = (Checker::start(&lab)?, BTreeMap::<Fault, Vec<Duration>>::new());
    for run in 1..=arguments.runs {
        let mut any = || all.get(rng.place(all.len())).copied();
        let mut faults: Vec<Fault> = singles.next().map_or_else(
            || any().into_iter().chain(any()).collect(),
            |one| [*one].into_iter().chain(arguments.then).collect(),
        );
        if faults.len() > 1 && arguments.then.is_none() {
            // If the copy fails too, a restored primary's commits may be nowhere, and only an operator can go on.
            faults.retain(|fault| *fault != Fault::ServerIsRestored);
            // The same if the copy has taken over before it is restored.
            faults.sort_by_key(|fault| *fault != Fault::CopyIsRestored);
        }
        let second = if faults.len() > 1 && rng.chance(300_000) {
            Second::AfterRepair(Duration::from_millis(rng.between(50, 3_000)))
        } else {
            Second::After(Duration::from_millis(rng.between(50, 1_000)))
        };
        let timing = if faults.len() > 1 { format!(" {second:?}") } else { String::new() };
        write!(stdout(), "run {run}: {faults:?}{timing}: ").and_then(|()| stdout().flush())?;
        let begun = std::time::Instant::now();
        let pause = play(&mut lab, &checker, &faults, second)?;
        writeln!(stdout(), "no write for {} ms, {} errors", pause.as_millis(), checker.errors(begun).len())?;
        if let [fault] = faults.as_slice() {
            pauses.entry(*fault).or_default().push(pause);
        }
    }
    let acknowledged = checker.finish(&mut lab)?;
    if arguments.prove {
        lab.prove_backup()?;
    }
    writeln!(stdout(), "\n| fault | runs | no write for: median | longest |\n|---|---|---|---|")?;
    for (fault, mut pauses) in pauses {
        pauses.sort();
        let [median, longest] =
            [pauses.get(pauses.len() / 2), pauses.last()].map(|pause| pause.map_or(0, Duration::as_millis));
        writeln!(stdout(), "| {fault:?} | {} | {median} ms | {longest} ms |", pauses.len())?;
    }
    writeln!(
        stdout(),
        "\n{acknowledged} commits were acknowledged. None of them, and none that was read, is lost. No two primaries acknowledged."
    )?;
    lab.end().map(|()| ExitCode::SUCCESS)
}
