//! Shifts the wall clock of one agent, with an `LD_PRELOAD` shim and a file that holds the offset.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};
use stead_test_needs::write_program;

const SOURCE: &str = include_str!("clock.c");

/// Writes a wrapper for `program`. Its agents read a clock offset from the file `clock` beside their
/// configuration.
///
/// # Errors
/// If the shim cannot be compiled or written.
pub fn with_clock(program: &Path, directory: &Path) -> anyhow::Result<PathBuf> {
    let (source, shim) = (directory.join("clock.c"), directory.join("clock.so"));
    std::fs::write(&source, SOURCE)?;
    let compiled =
        Command::new("cc").args(["-shared", "-fPIC", "-O1", "-o"]).arg(&shim).arg(&source).output();
    let compiled = compiled.context("run cc")?;
    ensure!(compiled.status.success(), "{}", String::from_utf8_lossy(&compiled.stderr));
    let wrapper = directory.join("stead-with-clock");
    let (shim, program) = (shim.display(), program.display());
    let agent = format!("CLOCK_FILE=\"${{3%/*}}/clock\" LD_PRELOAD='{shim}' exec '{program}' \"$@\"");
    let script = format!("#!/bin/sh\n[ \"$1\" = agent ] && {agent}\nexec '{program}' \"$@\"\n");
    write_program(&wrapper, script.as_bytes())?;
    Ok(wrapper)
}

/// Sets the clock offset of the agent in the directory `agent`.
pub fn jump(agent: &Path, seconds: i64) -> anyhow::Result<()> {
    // Replace the file atomically: the agent may be reading it.
    let new = agent.join("clock.new");
    std::fs::write(&new, seconds.to_string())?;
    Ok(std::fs::rename(new, agent.join("clock"))?)
}
