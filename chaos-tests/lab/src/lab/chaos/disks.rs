//! A small disk for each node, which can be filled and which outlives its agent.
//!
//! **Invariant.** Only this process and its children see the disks, which disappear when they exit.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use rustix::mount::{MountFlags, MountPropagationFlags, UnmountFlags, mount, mount_change, unmount};
use stead_proto::id::Name;

use super::sys;
use crate::bad_input::restrictions::{self, Restriction};

/// The directory of the mesh, and the names of its nodes.
#[derive(Debug)]
pub(super) struct Disks(PathBuf, Vec<Name>);

impl Disks {
    /// Mounts a disk for each node's store. Call it before starting threads: existing threads would not see
    /// the disks.
    ///
    /// # Errors
    /// If mounting fails. It needs root.
    pub(super) fn mount(directory: &Path, names: &[Name]) -> anyhow::Result<Self> {
        sys::own_mounts().context("create a mount namespace: run this as root")?;
        mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?;
        for name in names {
            let disk = restrictions::disk(directory, name.as_str());
            fs::create_dir(&disk)?;
            mount(c"tmpfs", &disk, c"tmpfs", MountFlags::empty(), Some(c"size=64m"))
                .context("mount a disk")?;
            restrictions::write(directory, name.as_str(), &[Restriction::OwnDisk])?;
        }
        Ok(Self(directory.to_owned(), names.to_owned()))
    }

    /// Writes until there is no room for one more byte.
    pub(super) fn fill(&self, name: &Name) -> anyhow::Result<()> {
        let mut file = File::create(self.ballast(name))?;
        for piece in [1 << 20, 1 << 12, 1] {
            while file.write_all(&vec![0; piece]).is_ok() {}
        }
        Ok(())
    }

    pub(super) fn free(&self, name: &Name) -> anyhow::Result<()> {
        Ok(fs::remove_file(self.ballast(name))?)
    }

    /// Copies what is on a node's disk to where it would be without one, so that it outlives this process.
    pub(super) fn keep(&self, name: &Name, home: &Path) -> anyhow::Result<()> {
        restrictions::copy(&restrictions::disk(&self.0, name.as_str()), &home.join("data"))
    }

    fn mounted(&self) -> impl Iterator<Item = PathBuf> + '_ {
        self.1.iter().map(|name| restrictions::disk(&self.0, name.as_str()))
    }

    fn ballast(&self, name: &Name) -> PathBuf {
        restrictions::disk(&self.0, name.as_str()).join("ballast")
    }
}

impl Drop for Disks {
    /// Unmounts lazily, so that the directory can be removed even if a disk is in use.
    fn drop(&mut self) {
        for disk in self.mounted() {
            if let Err(error) = unmount(&disk, UnmountFlags::DETACH) {
                eprintln!("cannot unmount {}: {error}", disk.display());
            }
        }
    }
}
