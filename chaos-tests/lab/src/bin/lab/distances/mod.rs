//! `cargo lab distances`: how long the first copy of a directory takes between distant servers, beside rsync over ssh.
//!
//! Prints a table for `docs/measurements.md`. Needs root, and `apt install openssh-server postgresql rsync`.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use stead_lab::lab::database::first_copy::Uploads;
use stead_lab::lab::database::{DatabaseLab, Disks};
use stead_proto::features::database::spec::Engine;

const DIRECTORIES: [Uploads; 2] = [
    Uploads { name: "small", files: 50_000, file_bytes: 4_000 },
    Uploads { name: "large", files: 100, file_bytes: 20_000_000 },
];

/// Measure the first copy of a directory between distant servers.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The round trip between the servers.
    #[arg(long, default_values = ["20"], value_name = "MS")]
    round_trip: Vec<u64>,
    /// Stop a copy by stead after this time.
    #[arg(long, default_value_t = 180)]
    seconds: u64,
    /// Copy only the directories whose names begin so: small or large.
    #[arg(long, default_value = "")]
    only: String,
    /// Measure these builds of `stead` instead, one after the other. They must have the demo.
    #[arg(long, value_name = "PATH")]
    program: Vec<PathBuf>,
}

pub(crate) fn main(options: Options) -> anyhow::Result<ExitCode> {
    let programs = if options.program.is_empty() { vec![std::env::current_exe()?] } else { options.program };
    println!("| program | round trip | first copy of | stead | rsync over ssh |\n|---|---|---|---|---|");
    for program in programs {
        let path = program.canonicalize().with_context(|| format!("find {}", program.display()))?;
        for round_trip in &options.round_trip {
            let mut lab = DatabaseLab::begin(&path, Engine::Postgres, Disks::Shared)?;
            lab.set_round_trip(Duration::from_millis(*round_trip))?;
            lab.allow_ssh()?;
            for uploads in DIRECTORIES.into_iter().filter(|uploads| uploads.name.starts_with(&options.only)) {
                uploads.make(&mut lab)?;
                let rsync = uploads.copy_by_rsync(&mut lab)?;
                let (took, files) = uploads.copy_by_stead(&mut lab, Duration::from_secs(options.seconds))?;
                let part =
                    if files < uploads.files { format!(" for {files} of them") } else { String::new() };
                let what = format!("{} files of {} kB", uploads.files, uploads.file_bytes / 1_000);
                println!(
                    "| {} | {round_trip} ms | {what} | {took:.1?}{part} | {rsync:.1?} |",
                    program.display()
                );
            }
            lab.end()?;
        }
    }
    Ok(ExitCode::SUCCESS)
}
