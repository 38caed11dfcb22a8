//! Reads the resource use of a process from /proc.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use anyhow::{Context as _, anyhow};
use stead::demo::lab_mesh::LabMesh;

/// Clock ticks a second in /proc/PID/stat: `USER_HZ`, 100 on every Linux that Rust runs on.
const TICKS_PER_SECOND: f64 = 100.0;

/// One process at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Footprint {
    /// Processor time since its start, in seconds.
    pub cpu_s: f64,
    /// Bytes that left by `eth0` of its network namespace, with all headers.
    pub sent: f64,
    /// Bytes that came in there.
    pub received: f64,
    /// Resident memory, in KiB.
    pub rss_kib: f64,
    /// The most that this has ever been.
    pub rss_kib_max: f64,
    /// Resident memory without file-backed pages, which are loaded on demand.
    pub anonymous_kib: f64,
    /// Open files and sockets.
    pub descriptors: f64,
    pub threads: f64,
}

impl Footprint {
    /// Measures all agents of a mesh.
    ///
    /// # Errors
    /// As [`Footprint::of`].
    pub fn of_agents(stage: &mut LabMesh) -> anyhow::Result<Vec<Self>> {
        (0..stage.players.len()).map(|i| Self::of(stage.agent(i)?.pid())).collect()
    }

    /// Measures a process.
    ///
    /// # Errors
    /// If the process is not running, or has no `eth0`.
    pub fn of(pid: u32) -> anyhow::Result<Self> {
        let read = |file: &str| fs::read_to_string(format!("/proc/{pid}/{file}"));
        let stat = read("stat")?;
        // Fields 14 and 15 of proc(5), counted behind the name in brackets.
        let fields: Vec<&str> = stat.rsplit(") ").next().unwrap_or_default().split(' ').collect();
        let number = |words: &[&str], at: usize| -> anyhow::Result<f64> {
            Ok(words.get(at).ok_or_else(|| anyhow!("field {at} is missing"))?.parse()?)
        };
        let status = read("status")?;
        let said = |key: &str| -> anyhow::Result<f64> {
            let value = status.lines().find_map(|line| line.strip_prefix(key)?.split_whitespace().next());
            Ok(value.with_context(|| format!("no {key}"))?.parse()?)
        };
        let devices = read("net/dev")?;
        let uplink = devices.lines().find_map(|line| line.trim().strip_prefix("eth0:")).context("no eth0")?;
        let counters: Vec<&str> = uplink.split_whitespace().collect();
        Ok(Self {
            cpu_s: (number(&fields, 11)? + number(&fields, 12)?) / TICKS_PER_SECOND,
            received: number(&counters, 0)?,
            sent: number(&counters, 8)?,
            rss_kib: said("VmRSS:")?,
            rss_kib_max: said("VmHWM:")?,
            anonymous_kib: said("RssAnon:")?,
            descriptors: f64::from(u32::try_from(fs::read_dir(format!("/proc/{pid}/fd"))?.count())?),
            threads: said("Threads:")?,
        })
    }
}

/// The disk space allocated to a file or directory tree.
///
/// # Errors
/// If the path does not exist.
pub fn disk_bytes(path: &Path) -> anyhow::Result<f64> {
    let found = fs::symlink_metadata(path).with_context(|| path.display().to_string())?;
    let mut bytes = f64::from(u32::try_from(found.blocks())?) * 512.0;
    if found.is_dir() {
        for entry in fs::read_dir(path)? {
            match disk_bytes(&entry?.path()) {
                // The agent may delete a file during the scan.
                Err(error)
                    if error.downcast_ref::<std::io::Error>().map(std::io::Error::kind)
                        == Some(ErrorKind::NotFound) => {}
                other => bytes += other?,
            }
        }
    }
    Ok(bytes)
}
