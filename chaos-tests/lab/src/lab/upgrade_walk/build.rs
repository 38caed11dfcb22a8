//! An older release, built beside this one.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};

/// Builds `stead` as of `commit` of the repository in `source`; files go to `target`, where a second build finds them.
///
/// # Errors
/// If git or cargo failed.
pub fn build(source: &Path, commit: &str, target: &Path) -> anyhow::Result<PathBuf> {
    let tree = target.join("source");
    if !tree.exists() {
        run(Command::new("git").args(["clone", "--quiet", "--no-checkout"]).arg(source).arg(&tree))?;
    }
    run(Command::new("git").current_dir(&tree).args(["fetch", "--quiet", "origin"]))?;
    run(Command::new("git").current_dir(&tree).args(["checkout", "--quiet", "--force", "--detach", commit]))?;
    let mut cargo = stead_run::outside_cargo("cargo");
    cargo.current_dir(&tree).env("CARGO_TARGET_DIR", target).args([
        "build",
        "--locked",
        "--package",
        "stead",
    ]);
    run(&mut cargo)?;
    Ok(target.join("debug/stead"))
}

fn run(command: &mut Command) -> anyhow::Result<()> {
    let status = command.status().with_context(|| format!("run {command:?}"))?;
    ensure!(status.success(), "{command:?}: {status}");
    Ok(())
}
