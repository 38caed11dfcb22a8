//! Checks the agents for logged errors and excessive resource use.

use std::fs;
use std::path::Path;

use anyhow::Context as _;
use serde::Serialize;
use stead::demo::lab_mesh::LabMesh;

/// More memory than this indicates a leak.
pub(super) const MEMORY_MB_MAX: u64 = 160;
/// Likewise for open files and sockets.
pub(super) const DESCRIPTORS_MAX: u64 = 256;

/// The resource use of one agent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct ResourceUse {
    /// Resident memory.
    pub memory_mb: u64,
    /// Open files and sockets.
    pub descriptors: u64,
}

/// Measures the agent of node `i`.
///
/// # Errors
/// If the process is not running.
pub(super) fn taken(stage: &mut LabMesh, i: usize) -> anyhow::Result<ResourceUse> {
    let process = format!("/proc/{}", stage.agent(i)?.pid());
    let status = fs::read_to_string(format!("{process}/status"))?;
    let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.split_whitespace().next());
    let memory_kb: u64 = resident.context("no VmRSS")?.parse()?;
    let descriptors = u64::try_from(fs::read_dir(format!("{process}/fd"))?.count())?;
    Ok(ResourceUse { memory_mb: memory_kb / 1_024, descriptors })
}

/// Returns the errors and panics after the first `read` bytes of a log, and the log's length.
pub(super) fn errors(journal: &Path, read: usize) -> anyhow::Result<(Vec<String>, usize)> {
    let bytes = fs::read(journal).with_context(|| journal.display().to_string())?;
    let new = String::from_utf8_lossy(bytes.get(read..).unwrap_or_default()).into_owned();
    Ok((new.lines().filter(|line| is_error(line)).map(str::to_owned).collect(), bytes.len()))
}

fn is_error(line: &str) -> bool {
    line.contains(" ERROR ") || line.contains("panicked at")
}
