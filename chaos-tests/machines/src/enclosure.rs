//! Runs a scenario in namespaces of its own for processes, mounts and the network.
//!
//! **Invariant.** No packet leaves an enclosure, and nothing outlives it: when its first process ends, the kernel ends all others
//! and drops their mounts and networks. Only its directory and its control groups remain, and the parent removes those, also after
//! Ctrl-C.

use crate::host::{bash, output_of, until};
use anyhow::{Context as _, bail};
use signal_hook::consts::{SIGINT, SIGTERM};
use std::ffi::OsString;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, thread};

const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Where the machines of one scenario live.
#[derive(Debug)]
pub(crate) struct Enclosure {
    pub(crate) directory: PathBuf,
    /// The name of the control group that holds those of the machines.
    pub(crate) control_group: String,
}

impl Enclosure {
    /// Runs this program again in a new enclosure below `parent`. Returns whether it succeeded.
    ///
    /// `number` tells the enclosures of this process apart. What the program prints goes to `output`, if there is one.
    pub(crate) fn run(
        parent: &Path,
        number: usize,
        arguments: &[OsString],
        output: Option<File>,
    ) -> anyhow::Result<bool> {
        let interrupted = Arc::new(AtomicBool::new(false));
        for signal in [SIGINT, SIGTERM] {
            signal_hook::flag::register(signal, Arc::clone(&interrupted))?;
        }
        let enclosure = Self::at(&parent.join(format!("stead-machines-{}-{number}", std::process::id())))?;
        fs::create_dir_all(&enclosure.directory)?;
        let mut command = Command::new("setpriv");
        if let Some(output) = output {
            command.stdout(output.try_clone()?).stderr(output);
        }
        let mut child = command
            .args([
                "--pdeathsig",
                "KILL",
                "unshare",
                "--pid",
                "--mount",
                "--net",
                "--fork",
                "--kill-child",
                "--mount-proc",
            ])
            .arg(std::env::current_exe()?)
            .args(arguments)
            .arg("--enclosed-in")
            .arg(&enclosure.directory)
            .spawn()
            .context("cannot start setpriv, of util-linux")?;
        let status = loop {
            if interrupted.load(Ordering::Relaxed) {
                child.kill()?;
            }
            if let Some(status) = child.try_wait()? {
                break status;
            }
            thread::sleep(LOOK_EVERY);
        };
        enclosure.remove()?;
        if interrupted.load(Ordering::Relaxed) {
            bail!("interrupted; the machines are removed");
        }
        Ok(status.success())
    }

    /// The first step of the process that [`Enclosure::run`] has started.
    pub(crate) fn enter(directory: &Path) -> anyhow::Result<Self> {
        anyhow::ensure!(std::process::id() == 1, "--enclosed-in is only for this program itself");
        // /run will hold the machines' networks. systemd-nspawn needs control groups of version 2, which not every host has there.
        output_of(&mut bash(
            "mount -t tmpfs none /run
             mountpoint --quiet /sys/fs/cgroup && umount --recursive --lazy /sys/fs/cgroup
             mount -t cgroup2 none /sys/fs/cgroup",
        ))?;
        Self::at(directory)
    }

    fn at(directory: &Path) -> anyhow::Result<Self> {
        let name = directory.file_name().context("an enclosure has a name")?;
        Ok(Self { directory: directory.into(), control_group: name.to_string_lossy().into_owned() })
    }

    fn remove(&self) -> anyhow::Result<()> {
        let script =
            r#"mount -t cgroup2 none "$1"; [ ! -d "$1/$2" ] || find "$1/$2" -depth -type d -exec rmdir {} +"#;
        // A control group is busy until the kernel has ended its last process.
        until("the machines have ended", 60, || {
            let mut unshare = Command::new("unshare");
            unshare
                .args(["--mount", "sh", "-ec", script, "sh"])
                .arg(&self.directory)
                .arg(&self.control_group);
            output_of(&mut unshare)
        })?;
        fs::remove_dir_all(&self.directory)
            .with_context(|| format!("cannot remove {}", self.directory.display()))
    }
}
