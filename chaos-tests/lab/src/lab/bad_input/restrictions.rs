//! Host restrictions. A node's process applies them to itself before it runs `stead`.
//!
//! **Invariant.** Nothing here outlives the process: capabilities are its own, mounts are in its own mount
//! namespace.

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, bail};
use rustix::mount::{MountFlags, mount, mount_bind};
use rustix::thread::{CapabilitySet, capabilities, remove_capability_from_bounding_set, set_capabilities};

/// Temporary mount point, where the store is copied to the tiny disk.
const DISK: &str = "/run/disk";
/// A search path with nothing in it.
const NOWHERE: &str = "/nonexistent";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restriction {
    /// No right to configure the network.
    NoNetAdmin,
    /// No right to load BPF programs.
    NoBpf,
    /// No `nft` on the search path.
    NoNft,
    /// The data directory, which has to be there already, moves to a disk of 32 MB.
    TinyDisk,
    /// The data directory lies on the disk that is mounted at [`disk`], and is there again at the agent's next start.
    OwnDisk,
}

impl Restriction {
    const ALL: [Self; 5] = [Self::NoNetAdmin, Self::NoBpf, Self::NoNft, Self::TinyDisk, Self::OwnDisk];

    const fn word(self) -> &'static str {
        match self {
            Self::NoNetAdmin => "no-net-admin",
            Self::NoBpf => "no-bpf",
            Self::NoNft => "no-nft",
            Self::TinyDisk => "tiny-disk",
            Self::OwnDisk => "own-disk",
        }
    }

    fn apply(self, home: &Path) -> anyhow::Result<()> {
        match self {
            Self::NoNetAdmin => drop_capabilities(CapabilitySet::NET_ADMIN),
            Self::NoBpf => {
                drop_capabilities(CapabilitySet::BPF | CapabilitySet::SYS_ADMIN | CapabilitySet::PERFMON)
            }
            Self::NoNft => clear_search_path(),
            Self::TinyDisk => move_to_tiny_disk(&home.join("data")),
            Self::OwnDisk => use_own_disk(home),
        }
    }
}

/// Sets the restrictions for the next starts of node `name`. `scene` is the directory of the mesh.
pub fn write(scene: &Path, name: &str, handicaps: &[Restriction]) -> anyhow::Result<()> {
    let lines: Vec<&str> = handicaps.iter().map(|handicap| handicap.word()).collect();
    Ok(std::fs::write(file(scene, name), lines.join("\n"))?)
}

/// Applies the configured restrictions if the command is `agent`.
///
/// # Errors
/// If a restriction is unknown or cannot be applied.
pub fn apply_configured(arguments: &[String]) -> anyhow::Result<()> {
    let [_, command, _, config, ..] = arguments else { return Ok(()) };
    let home = Path::new(config).parent().unwrap_or(Path::new("."));
    let (Some(scene), Some(name)) = (home.ancestors().nth(2), home.file_name()) else { return Ok(()) };
    let file = file(scene, &name.to_string_lossy());
    if command != "agent" || !file.exists() {
        return Ok(());
    }
    for word in std::fs::read_to_string(&file)?.lines() {
        let known = Restriction::ALL.into_iter().find(|handicap| handicap.word() == word);
        let Some(handicap) = known else { bail!("{}: unknown restriction {word:?}", file.display()) };
        handicap.apply(home)?;
    }
    Ok(())
}

/// The mount point of the separate disk of node `name`.
#[must_use]
pub fn disk(scene: &Path, name: &str) -> PathBuf {
    scene.join(format!("disk-{name}"))
}

fn file(scene: &Path, name: &str) -> PathBuf {
    scene.join(format!("handicap-{name}"))
}

fn drop_capabilities(lost: CapabilitySet) -> anyhow::Result<()> {
    for capability in lost.iter() {
        remove_capability_from_bounding_set(capability).context("leave the bounding set")?;
    }
    let mut sets = capabilities(None)?;
    (sets.effective, sets.permitted) = (sets.effective - lost, sets.permitted - lost);
    sets.inheritable = CapabilitySet::empty();
    set_capabilities(None, sets).context("drop capabilities")
}

/// Re-executes this program once, with an empty search path.
fn clear_search_path() -> anyhow::Result<()> {
    if std::env::var_os("PATH").is_some_and(|path| path == NOWHERE) {
        return Ok(());
    }
    let error = Command::new("/proc/self/exe").args(std::env::args_os().skip(1)).env("PATH", NOWHERE).exec();
    Err(error).context("re-execute the program")
}

fn move_to_tiny_disk(data: &Path) -> anyhow::Result<()> {
    let disk = Path::new(DISK);
    std::fs::create_dir_all(disk)?;
    mount(c"tmpfs", DISK, c"tmpfs", MountFlags::empty(), Some(c"size=32m")).context("mount a tiny disk")?;
    copy(data, disk)?;
    mount_bind(DISK, data).context("bind-mount the tiny disk")
}

fn use_own_disk(home: &Path) -> anyhow::Result<()> {
    let (scene, name) = home
        .ancestors()
        .nth(2)
        .zip(home.file_name())
        .context("the node's directory is not inside a test mesh")?;
    let data = home.join("data");
    std::fs::create_dir_all(&data)?;
    mount_bind(disk(scene, &name.to_string_lossy()), data).context("bind-mount the disk")
}

/// Copies a directory recursively.
pub fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(from).with_context(|| from.display().to_string())? {
        let entry = entry?;
        let (source, target) = (entry.path(), to.join(entry.file_name()));
        if source.is_dir() {
            copy(&source, &target)?;
        } else {
            std::fs::copy(&source, &target).with_context(|| source.display().to_string())?;
        }
    }
    Ok(())
}
