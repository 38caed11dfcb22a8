//! The build of stead under test.

use crate::guide::only_block;
use crate::host::output_of;
use anyhow::{Context as _, ensure};
use std::path::{Path, PathBuf};
use std::process::Command;

#[derive(Debug)]
pub(crate) enum Program {
    /// What the README's `cargo install` makes. It is installed below `root`.
    Shipped { root: PathBuf },
    /// A build that the user has named.
    Given(PathBuf),
}

/// The lines of the README's block "Deploy it".
pub(crate) fn readme_commands() -> anyhow::Result<Vec<String>> {
    only_block("README.md", "Deploy it")
}

pub(crate) fn is_installation(line: &str) -> bool {
    line.starts_with("cargo install ")
}

impl Program {
    pub(crate) fn choose(given: Option<&Path>, directory: &Path) -> anyhow::Result<Self> {
        let Some(path) = given else { return Ok(Self::Shipped { root: directory.join("shipped") }) };
        Ok(Self::Given(path.canonicalize().with_context(|| format!("cannot find {}", path.display()))?))
    }

    /// Runs the README's `cargo install` word for word, in the repository. It runs on the host, which has Rust and a network.
    pub(crate) fn build(&self) -> anyhow::Result<()> {
        let Self::Shipped { root } = self else { return Ok(()) };
        let commands = readme_commands()?;
        let line =
            commands.iter().find(|line| is_installation(line)).context("README.md has no `cargo install`")?;
        println!("$ {line}");
        // With its directory in the PATH, cargo gives no advice about that.
        let path = format!("{}:{}", std::env::var("PATH")?, root.join("bin").display());
        let mut shell = stead_run::outside_cargo("sh");
        shell
            .args(["-c", line])
            .current_dir(stead_run::repository())
            .env("CARGO_INSTALL_ROOT", root)
            .env("PATH", path);
        ensure!(shell.status()?.success(), "the README's command failed: {line}");
        Ok(())
    }

    /// Puts the program into the PATH of the machine with this root directory.
    pub(crate) fn copy_to(&self, machine: &Path) -> anyhow::Result<()> {
        let file = match self {
            Self::Shipped { root } => root.join("bin/stead"),
            Self::Given(path) => path.clone(),
        };
        output_of(Command::new("install").arg(file).arg(machine.join("usr/local/bin/stead"))).map(drop)
    }
}
