//! `stead man`: manual pages, generated from the help.

use super::help;
use crate::exit::{Exit, Failure};
use clap::Args;
use std::fs;
use std::path::PathBuf;

/// Write manual pages
#[derive(Debug, Args)]
#[command(
    hide = true,
    after_long_help = "\
Examples:
  stead man /usr/local/share/man/man1
  stead man . && man ./stead.1"
)]
pub(super) struct ManArgs {
    /// The output directory
    directory: PathBuf,
}

pub(super) fn run(args: &ManArgs) -> Result<Exit, Failure> {
    let directory = &args.directory;
    let written =
        fs::create_dir_all(directory).and_then(|()| clap_mangen::generate_to(help::command(), directory));
    written.map_err(|error| {
        Failure::Failed(format!("cannot write manual pages to {}: {error}", directory.display()))
    })?;
    Ok(Exit::Ok)
}
