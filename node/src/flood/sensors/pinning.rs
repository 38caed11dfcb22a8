//! Pins the sensor's egress link in the BPF file system, so that the raw-socket limit survives malware that
//! kills the agent before it floods.
//!
//! **Invariant.** One link per instance. A new agent attaches its link before it removes older ones, on any
//! interface, so there is no gap. Dropping the link removes it, unless it is [left](PinnedSensor::leave).

use crate::kernel::bpffs::SENSOR_LINK;
use crate::kernel::{KernelError, bpffs};
use aya::programs::links::{FdLink, PinnedLink};
use std::path::PathBuf;

/// An existing directory in the BPF file system.
pub(super) struct PinDirectory {
    instance: String,
    directory: PathBuf,
}

impl PinDirectory {
    /// Fails where there is no BPF file system that outlives this process.
    pub(super) fn of(instance: &str, ifindex: u32) -> Result<Self, KernelError> {
        let instance = format!("{instance}-sensor");
        let directory = bpffs::directory(&instance, ifindex).map_err(KernelError::Bpffs)?;
        Ok(Self { instance, directory })
    }

    /// Pins the attached `link`, replacing an earlier agent's.
    pub(super) fn pin(self, link: FdLink) -> Result<PinnedSensor, KernelError> {
        let path = self.directory.join(SENSOR_LINK);
        bpffs::unpin(&path)?;
        let link = link.pin(&path)?;
        self.sweep_others();
        Ok(PinnedSensor { place: self, link: Some(link) })
    }

    /// Removes what earlier agents left on interfaces that are gone, or are not the uplink any more.
    fn sweep_others(&self) {
        for ifindex in bpffs::interfaces(&self.instance) {
            let other = bpffs::path(&self.instance, ifindex);
            if other != self.directory
                && let Err(error) =
                    bpffs::unpin(&other.join(SENSOR_LINK)).and_then(|()| std::fs::remove_dir(&other))
            {
                tracing::debug!(%error, "cannot remove an earlier sensor's link");
            }
        }
    }
}

/// The pinned link. Dropping it detaches the program.
pub(super) struct PinnedSensor {
    place: PinDirectory,
    link: Option<PinnedLink>,
}

impl PinnedSensor {
    /// Leaves the link pinned for the next agent.
    pub(super) fn leave(mut self) {
        self.link = None;
    }
}

impl Drop for PinnedSensor {
    fn drop(&mut self) {
        let Some(link) = self.link.take() else { return };
        if let Err(error) = link.unpin() {
            tracing::debug!(%error, "another process removed the sensor's link");
        }
        let _ = std::fs::remove_dir(&self.place.directory);
        bpffs::sweep(&self.place.instance);
    }
}
