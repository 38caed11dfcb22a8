//! Upgrades a mesh of three servers and a witness from an older release to this one, one server after the other.
//!
//!     cargo lab upgrade-walk --from f7b2ac1
//!
//! Needs root. Builds the older release unless `--old` names its binary. Fails if an outage exceeds that of a
//! takeover, a command is lost, or states diverge.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context as _;
use clap::Args;
use stead::demo::lab_mesh::scratch;
use stead_lab::upgrade_walk;

/// Upgrade a mesh from an older release, one server at a time.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The commit of the older release.
    #[arg(long, default_value = "f7b2ac1")]
    from: String,
    /// An existing binary of the older release.
    #[arg(long)]
    old: Option<PathBuf>,
    /// The binary of the new release. Defaults to this one.
    #[arg(long)]
    new: Option<PathBuf>,
}

pub(crate) fn main(options: Options) -> anyhow::Result<ExitCode> {
    let own = std::env::current_exe().context("find this program")?;
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).context("the repository")?;
    let old = match options.old {
        Some(old) => old.canonicalize().with_context(|| old.display().to_string())?,
        None => upgrade_walk::build(source, &options.from, &source.join("target/upgrade-walk"))?,
    };
    let new = options.new.unwrap_or(own);
    let directory = scratch(&std::env::temp_dir())?;
    let mut walk = upgrade_walk::Walk::begin(&old, &new, &directory)?;
    let walked = walk.upgrade(&mut |line| println!("{line}"))?;
    drop(walk);
    std::fs::remove_dir_all(&directory)?;
    let (carried_out, refused) = walked.orders;
    println!(
        "{carried_out} commands applied, {refused} rejected consistently, {} snapshots across releases; \
         {} hosts lost, visitors waited {} at most",
        walked.snapshots, walked.takeovers, walked.outage
    );
    Ok(ExitCode::SUCCESS)
}
