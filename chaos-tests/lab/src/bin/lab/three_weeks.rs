//! Runs the faults of `cargo sim three-weeks` in real time, on real servers. Needs root.

use clap::Args;
use std::path::PathBuf;
use std::time::Duration;
use stead_lab::lab::one_hour;

/// Run the faults of three weeks in one hour, with real servers, and write the mesh's report.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The file for the mesh's report.
    #[arg(long, alias = "lab", value_name = "FILE", default_value = "report.html")]
    report: PathBuf,
    /// How long the faults go on.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(20..=600))]
    minutes: u64,
}

pub(crate) fn main(options: Options) -> anyhow::Result<()> {
    one_hour::play(&std::env::current_exe()?, &options.report, Duration::from_secs(60 * options.minutes))
}
