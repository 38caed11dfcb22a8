//! `cargo lab machines`: the shipped program on whole Debian machines, with systemd, sshd, apt, reboots and real sites.
//!
//! ```text
//! with the host's network:  build the program, make the images
//! in an enclosure:          boot the machines, play one scenario
//! ```
//!
//! **Invariant.** This package links no part of stead. A scenario sees only what an operator and a visitor see.
//!
//! Deliberately absent: real providers, and the loss of unsynced writes. All machines but a virtual one share
//! the host's kernel and clock.

mod distance;
mod enclosure;
mod guide;
mod host;
mod image;
mod laptop;
mod machine;
mod picture;
mod program;
mod scenarios;
mod sites;
mod terminal;
mod virtual_machine;
mod visitor;
mod world;

use anyhow::{Context as _, ensure};
use clap::Parser;
use clap::builder::{PossibleValue, PossibleValuesParser};
use enclosure::Enclosure;
use image::{Debian, Images};
use program::Program;
use scenarios::{SCENARIOS, Scenario};
use std::fs::{self, File};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Mutex;
use std::time::Instant;
use std::{iter, panic, thread};
use world::World;

const GROUPS: [&str; 5] = ["protect", "life", "speed", "browsers", "manual"];

/// Run the shipped program on whole Debian machines. Needs root.
#[derive(Debug, Parser)]
#[command(bin_name = "cargo lab machines")]
#[command(after_help = "\
The first run makes the machines' images in target/machines, which takes some minutes.

Examples:
  cargo lab machines --jobs 3               # all scenarios, three at a time
  cargo lab machines readme --debian 13
  cargo lab machines wordpress --shell      # look around after a failure")]
struct Options {
    /// The scenarios to run [default: all]
    #[arg(value_name = "NAME", value_parser = scenario_names())]
    names: Vec<String>,
    /// Use only this release of Debian
    #[arg(long)]
    debian: Option<Debian>,
    /// Test this build of stead, instead of the one that the README installs
    #[arg(long, value_name = "PATH")]
    program: Option<PathBuf>,
    /// After a failure, open a shell on the laptop before the machines are removed
    #[arg(long)]
    shell: bool,
    /// Run this many scenarios at once. Each writes a log in target/machines
    #[arg(long, value_name = "N", default_value = "1", conflicts_with = "shell")]
    jobs: NonZeroUsize,
    /// Only print each scenario with its release of Debian, such as readme-on-13
    #[arg(long)]
    list: bool,
    /// Only build the program and make the images
    #[arg(long)]
    prepare: bool,
    /// The directory of the enclosure in which this process runs.
    #[arg(long, hide = true, requires = "debian")]
    enclosed_in: Option<PathBuf>,
}

fn main() -> ExitCode {
    match run(&Options::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(options: &Options) -> anyhow::Result<()> {
    let target = std::env::var_os("CARGO_TARGET_DIR")
        .map_or_else(|| stead_run::repository().join("target"), PathBuf::from);
    let directory = std::path::absolute(target.join("machines"))?;
    let is_chosen = |scenario: &&Scenario| {
        options.names.is_empty()
            || options.names.iter().any(|name| {
                name == scenario.name || (GROUPS.contains(&name.as_str()) && scenario.name.starts_with(name))
            })
    };
    let mut runs: Vec<(&Scenario, Debian)> = Vec::new();
    for scenario in SCENARIOS.iter().filter(is_chosen) {
        let releases = scenario.on.iter().filter(|debian| options.debian.is_none_or(|only| only == **debian));
        runs.extend(releases.map(|debian| (scenario, *debian)));
    }
    if options.list {
        for (scenario, debian) in runs {
            println!("{}", name_of_run(scenario, debian));
        }
        return Ok(());
    }
    let (first, debian) = *runs.first().context("none of these scenarios runs on that release of Debian")?;
    let program = Program::choose(options.program.as_deref(), &directory)?;
    match &options.enclosed_in {
        Some(enclosure) => {
            let world = World::new(Enclosure::enter(enclosure)?, Images::at(&directory, debian), program)?;
            play(first, world, options)
        }
        None => run_all(&runs, &program, &directory, options),
    }
}

fn name_of_run(scenario: &Scenario, debian: Debian) -> String {
    format!("{}-on-{}", scenario.name, debian.number())
}

fn scenario_names() -> PossibleValuesParser {
    SCENARIOS
        .iter()
        .map(|scenario| PossibleValue::new(scenario.name).help(scenario.about))
        .chain(GROUPS.map(|group| PossibleValue::new(group).help("All whose names begin so")))
        .collect::<Vec<_>>()
        .into()
}

fn run_all(
    runs: &[(&Scenario, Debian)],
    program: &Program,
    directory: &Path,
    options: &Options,
) -> anyhow::Result<()> {
    host::require(&[stead_test_needs::ROOT, "mmdebstrap", "systemd-nspawn", "ip", "nft", "ssh-keygen"])?;
    for (scenario, debian) in runs {
        host::require(scenario.needs)?;
        scenario.images.iter().try_for_each(|image| Images::at(directory, *debian).make(image))?;
    }
    program.build()?;
    if options.prepare {
        return Ok(());
    }
    let waiting = Mutex::new(runs.iter().enumerate());
    let next = || waiting.lock().ok()?.next();
    let work = || -> anyhow::Result<Vec<_>> {
        iter::from_fn(next).map(|(number, run)| run_one(number, *run, directory, options)).collect()
    };
    let mut results = Vec::new();
    thread::scope(|scope| {
        for worker in Vec::from_iter((0..options.jobs.get()).map(|_| scope.spawn(work))) {
            results.extend(worker.join().unwrap_or_else(|cause| panic::resume_unwind(cause))?);
        }
        anyhow::Ok(())
    })?;
    println!();
    for (has_passed, title) in &results {
        println!("{}: {title}", if *has_passed { "ok" } else { "FAILED" });
    }
    let failed = results.iter().filter(|(has_passed, _)| !has_passed).count();
    println!("machines: {} passed, {failed} failed", results.len() - failed);
    ensure!(failed == 0, "a scenario failed; `--shell` lets you look around");
    Ok(())
}

/// Returns whether the scenario has passed, and its line for the summary.
fn run_one(
    number: usize,
    (scenario, debian): (&Scenario, Debian),
    directory: &Path,
    options: &Options,
) -> anyhow::Result<(bool, String)> {
    let title = format!("{} on Debian {}", scenario.name, debian.number());
    let mut arguments = vec![scenario.name.into(), "--debian".into(), debian.number().into()];
    arguments.extend(options.program.iter().flat_map(|path| ["--program".into(), path.into()]));
    arguments.extend(options.shell.then(|| "--shell".into()));
    let log = (options.jobs.get() > 1).then(|| directory.join(name_of_run(scenario, debian) + ".log"));
    match &log {
        Some(log) => println!("==> {title}, into {}", log.display()),
        None => println!("\n==> {title}"),
    }
    let begun = Instant::now();
    let has_passed =
        Enclosure::run(directory, number, &arguments, log.as_ref().map(File::create).transpose()?)?;
    if let Some(log) = log.filter(|_| !has_passed) {
        println!("\n{title} has failed:\n{}", String::from_utf8_lossy(&fs::read(log)?));
    }
    Ok((has_passed, format!("{title} ({} s)", begun.elapsed().as_secs())))
}

fn play(scenario: &Scenario, mut world: World, options: &Options) -> anyhow::Result<()> {
    let result = (scenario.play)(&mut world);
    if let Err(error) = &result {
        world.print_logs();
        if options.shell {
            println!(
                "{error:#}\nThis is a shell on the laptop, which has ssh access to the servers. `exit` removes all machines."
            );
            world.machine(world::LAPTOP)?.shell()?.command("bash").status()?;
        }
    }
    result
}
