//! Pins maps and links in the BPF file system, so that they outlive the agent. Also has the map keys and
//! error formatting that all BPF users share.
//!
//! **Invariant.** Pins survive the agent. If the file system is not mounted yet (systemd normally mounts it),
//! it is mounted only where the mount survives the agent too, and never unmounted. Nothing outside stead's
//! directory is removed.

use super::KernelError;
use rustix::mount::{MountFlags, mount};
use std::net::IpAddr;
use std::{
    fs, io,
    path::{Path, PathBuf},
};

/// Where the kernel's documentation, systemd and bpftool expect it.
const MOUNT_POINT: &str = "/sys/fs/bpf";
/// `BPF_FS_MAGIC` of `linux/magic.h`.
const MAGIC: u64 = 0xcafe_4a11;

/// stead's directory on a mounted BPF file system, made if it is missing.
pub(crate) fn directory(instance: &str, ifindex: u32) -> io::Result<PathBuf> {
    let root = Path::new(MOUNT_POINT);
    if !is_bpffs(root) {
        if mounts_are_private()? {
            return Err(io::Error::other(
                "not mounted, and a mount of this unit's own would end with it: run `mount -t bpf bpf /sys/fs/bpf` \
                 on the host",
            ));
        }
        mount("bpf", root, "bpf", MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC, None)?;
    }
    let directory = path(instance, ifindex);
    fs::create_dir_all(&directory)?;
    Ok(directory)
}

/// The directory's path, whether it exists or not.
pub(crate) fn path(instance: &str, ifindex: u32) -> PathBuf {
    Path::new(MOUNT_POINT).join("stead").join(instance).join(ifindex.to_string())
}

/// The interfaces for which `instance` has pinned something.
pub(crate) fn interfaces(instance: &str) -> Vec<u32> {
    let Ok(entries) = fs::read_dir(Path::new(MOUNT_POINT).join("stead").join(instance)) else {
        return Vec::new();
    };
    entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

/// Removes the directories of `instance` if they are empty.
pub(crate) fn sweep(instance: &str) {
    let ours = Path::new(MOUNT_POINT).join("stead");
    // Fails harmlessly on a missing or non-empty directory.
    let _ = fs::remove_dir(ours.join(instance)).and_then(|()| fs::remove_dir(ours));
}

/// Unlinks a pinned object if it exists.
pub(crate) fn unpin(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Whether this thread's mount namespace differs from init's, or from the parent's if init's is unreadable.
fn mounts_are_private() -> io::Result<bool> {
    let ours = fs::read_link("/proc/thread-self/ns/mnt")?;
    let parent = std::os::unix::process::parent_id();
    let theirs =
        fs::read_link("/proc/1/ns/mnt").or_else(|_| fs::read_link(format!("/proc/{parent}/ns/mnt")))?;
    Ok(ours != theirs)
}

fn is_bpffs(path: &Path) -> bool {
    rustix::fs::statfs(path).is_ok_and(|stat| u64::try_from(stat.f_type) == Ok(MAGIC))
}

pub(super) type Key = [u8; 16];

pub(super) fn key(address: IpAddr) -> Key {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => address.octets(),
    }
}

/// An error with all its causes, since aya's outer messages lack detail.
pub(crate) fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) {
            text = format!("{text}: {cause_text}");
        }
        source = cause.source();
    }
    text
}

/// The pin of the sensor that limits raw SYNs.
pub(crate) const SENSOR_LINK: &str = "sensor_egress";

/// Removes the pinned sensors of `instance`.
pub(crate) fn remove_sensor(instance: &str) -> Result<(), KernelError> {
    let instance = format!("{instance}-sensor");
    for ifindex in interfaces(&instance) {
        let directory = path(&instance, ifindex);
        unpin(&directory.join(SENSOR_LINK))
            .and_then(|()| std::fs::remove_dir(&directory))
            .map_err(|source| KernelError::Unpin { directory: directory.clone(), source })?;
    }
    sweep(&instance);
    Ok(())
}
