//! Counts false alarms for the eight legitimate traffic profiles, with real sockets.
//!
//!     cargo lab profiles [--seconds 60] [--only crawler] [--json]
//!
//! Needs root. Each node of a lab mesh runs one profile, so every three profiles get a new mesh. Fails if a
//! detector reaches the level `Convict`. Lower alarms and throttling are only printed.

use std::process::ExitCode;

use anyhow::Context as _;
use clap::Args;
use stead::demo::lab_mesh::scratch;
use stead_lab::flood::{FloodLab, HonestRun, play_honest};
use stead_sim::traffic::profile::PROFILES;

/// How many nodes a mesh in the lab has.
const AT_ONCE: usize = 3;

/// Run the eight legitimate traffic profiles in the lab.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The duration of each profile.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    seconds: u64,
    /// Run only profiles with this name prefix.
    #[arg(long, default_value = "")]
    only: String,
    /// The seed for the timing and destinations of connections.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Print JSON lines besides the table.
    #[arg(long)]
    json: bool,
}

pub(crate) fn main(options: Options) -> anyhow::Result<ExitCode> {
    let program = std::env::current_exe().context("find this program")?;
    let directory = scratch(&std::env::temp_dir())?;
    println!(
        "{:<18} {:>7} {:>7} {:>8} {:>11} {:>6} {:>9} {:>12} {:>9}  alarms",
        "profile",
        "seconds",
        "opened",
        "to live",
        "unanswered",
        "late",
        "throttles",
        "throttled",
        "peak SYN/s"
    );
    let names = PROFILES.iter().enumerate().filter(|(_, profile)| profile.name.starts_with(&options.only));
    let wanted: Vec<usize> = names.map(|(number, _)| number).collect();
    let mut convicted = Vec::new();
    for (mesh, profiles) in wanted.chunks(AT_ONCE).enumerate() {
        let files = directory.join(mesh.to_string());
        std::fs::create_dir(&files)?;
        let mut scene = FloodLab::begin(&program, &files)?;
        for run in play_honest(&mut scene, profiles, options.seconds, options.seed)? {
            print(&run);
            if options.json {
                println!("{}", serde_json::to_string(&run)?);
            }
            if run.convicted {
                convicted.push(run.profile);
            }
        }
    }
    if convicted.is_empty() {
        println!("no profile was detected as a proven flood");
        std::fs::remove_dir_all(directory)?;
        return Ok(ExitCode::SUCCESS);
    }
    eprintln!(
        "wrongly detected as a proven flood: {}; the nodes' files are in {}",
        convicted.join(", "),
        directory.display()
    );
    Ok(ExitCode::FAILURE)
}

fn print(run: &HonestRun) {
    let alarms: Vec<String> = run.alarms.iter().map(|(code, level)| format!("{code} {level}")).collect();
    println!(
        "{:<18} {:>7} {:>7} {:>8} {:>11} {:>6} {:>9} {:>9} ms {:>10}  {}{}",
        run.profile,
        run.seconds,
        run.opened.begun,
        run.opened.living,
        run.opened.unanswered,
        run.opened.late,
        run.throttles,
        run.throttled_ms,
        run.peak,
        alarms.join(", "),
        if run.convicted { "  FALSE ALARM" } else { "" }
    );
}
