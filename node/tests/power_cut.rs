//! Power cuts at random times: all acknowledged writes survive, in order and without gaps.
//!
//! The writer's disk is a file on btrfs. A cut is a reflink copy of it, which has everything that reached the
//! device and nothing from the page cache. The copy is mounted and checked, and every few cuts the writer
//! continues from one.
//!
//! As a control, a writer whose `fdatasync` does nothing must lose acknowledged writes. Not tested: a device
//! that reorders its cache or falsely reports a flush (see `storage/simulated.rs`).
//!
//! Needs root, `mkfs.btrfs` and `mkfs.ext4`. `STEAD_CUTS` (default 100) and `STEAD_SEED` (default: the time) change the run.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "helpers of tests")]

#[path = "common/alone.rs"]
mod alone;
mod common;
#[path = "common/writer.rs"]
mod writer;

use rustix::thread::UnshareFlags;
use std::fs::File;
use std::future::Future;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use stead_test_attribute::needs;
use writer::{Acknowledged, Dice, Writer, rounds, write};

/// Cuts per run of the writer.
const CUTS_PER_LIFE: u64 = 10;
/// The writer's disk: room for its store, and for the journal of ext4.
const DISK_BYTES: u64 = 128 << 20;
/// The size of the sparse btrfs volume.
const VOLUME_BYTES: u64 = 4 << 30;

fn run(program: &str, arguments: &[&str], path: &Path) {
    let output = Command::new(program).args(arguments).arg(path).output().expect(program);
    assert!(output.status.success(), "{program} {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
}

fn sparse(path: &Path, bytes: u64) {
    File::create_new(path).unwrap().set_len(bytes).unwrap();
}

/// A file system in a file, mounted until it is dropped; the loop device goes with it.
struct Mounted(PathBuf);

impl Mounted {
    fn of(image: &Path) -> Self {
        let at = image.with_extension("mounted");
        std::fs::create_dir_all(&at).unwrap();
        run("mount", &["-o", "loop,noatime", image.to_str().unwrap()], &at);
        Self(at)
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        // Lazily: a store that failed to open may be closing its files still.
        run("umount", &["-l"], &self.0);
    }
}

/// The btrfs volume that holds the disk and its copies.
struct Volume {
    mounted: Mounted,
    _directory: tempfile::TempDir,
}

impl Volume {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        // On tmpfs, because the underlying device is irrelevant and real flushes are slow.
        run("mount", &["-t", "tmpfs", "tmpfs"], directory.path());
        let image = directory.path().join("platter");
        sparse(&image, VOLUME_BYTES);
        run("mkfs.btrfs", &["-q"], &image);
        let volume = Self { mounted: Mounted::of(&image), _directory: directory };
        sparse(&volume.disk(), DISK_BYTES);
        run("mkfs.ext4", &["-q", "-F"], &volume.disk());
        volume
    }

    fn disk(&self) -> PathBuf {
        self.mounted.0.join("disk")
    }

    /// A copy of the disk as a power cut would leave it now.
    fn cut(&self, name: &str) -> PathBuf {
        let cut = self.mounted.0.join(name);
        let copy = File::create(&cut).unwrap();
        rustix::fs::ioctl_ficlone(&copy, File::open(self.disk()).unwrap()).unwrap();
        cut
    }
}

/// Runs the writer once. Returns cuts at random times, each with the writes acknowledged before it.
fn cuts(
    volume: &Volume,
    dice: &mut Dice,
    known: Acknowledged,
    preload: Option<&Path>,
) -> Vec<(PathBuf, Acknowledged)> {
    let disk = Mounted::of(&volume.disk());
    let before = known.numbers.len();
    let writer = Writer::start(&disk.0.join("store"), known, preload);
    let cut = |number| {
        // The first one while the writer starts, the others while it writes.
        if number > 0 {
            common::wait_for("the writer to write", || writer.acknowledged().numbers.len() > before);
        }
        std::thread::sleep(Duration::from_micros(dice.below(60_000)));
        let acknowledged = writer.acknowledged();
        (volume.cut(&format!("cut-{number}")), acknowledged)
    };
    let cuts = (0..CUTS_PER_LIFE).map(cut).collect();
    writer.kill();
    cuts
}

/// Mounts a cut and reports any lost acknowledged write.
async fn lost(image: &Path, acknowledged: &Acknowledged) -> Result<(), String> {
    let disk = Mounted::of(image);
    let (at, mut acknowledged) = (disk.0.join("store"), acknowledged.clone());
    if acknowledged.numbers.is_empty() {
        // An interrupted first start can be repeated.
        write(&at, 1, |line| acknowledged.note(&line)).await;
    }
    // In a separate task, because a badly damaged store may panic.
    tokio::spawn(async move { acknowledged.lost(&at).await })
        .await
        .unwrap_or_else(|panic| Err(panic.to_string()))
}

/// Runs `test` in a private mount namespace, so that its mounts disappear even after a panic.
fn in_a_namespace<F: Future<Output = ()>>(test: impl FnOnce() -> F + Send + 'static) {
    let test = move || {
        common::enter_fresh(UnshareFlags::NEWNS);
        rustix::mount::mount_change(
            "/",
            rustix::mount::MountPropagationFlags::PRIVATE | rustix::mount::MountPropagationFlags::REC,
        )
        .unwrap();
        tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap().block_on(test());
    };
    if let Err(panic) = std::thread::spawn(test).join() {
        std::panic::resume_unwind(panic);
    }
}

#[needs(root, "mkfs.btrfs", "mkfs.ext4")]
#[test]
fn a_power_cut_loses_nothing_that_was_acknowledged() {
    in_a_namespace(|| async {
        let (volume, mut dice, began) = (Volume::new(), Dice::new(), Instant::now());
        let (mut known, mut tried) = (Acknowledged::default(), 0);
        while tried < rounds("STEAD_CUTS", 100) {
            let cuts = cuts(&volume, &mut dice, known, None);
            let last = usize::try_from(dice.below(CUTS_PER_LIFE)).unwrap();
            // The writer continues from this cut.
            std::fs::rename(&cuts[last].0, volume.disk()).unwrap();
            rustix::fs::ioctl_ficlone(
                File::create(&cuts[last].0).unwrap(),
                File::open(volume.disk()).unwrap(),
            )
            .unwrap();
            for (image, acknowledged) in &cuts {
                tried += 1;
                if let Err(lost) = lost(image, acknowledged).await {
                    panic!("cut {tried}: {lost}");
                }
                std::fs::remove_file(image).unwrap();
            }
            known = cuts[last].1.clone();
        }
        let count = known.numbers.len();
        println!("{tried} power cuts, {count} acknowledged writes in a row, {:?}", began.elapsed());
        assert!(count > 100, "only {count} writes: the cuts came too early to prove anything");
    });
}

#[needs(root, "mkfs.btrfs", "mkfs.ext4")]
#[test]
fn without_fdatasync_the_same_cuts_lose_what_was_acknowledged() {
    in_a_namespace(|| async {
        let directory = tempfile::tempdir().unwrap();
        let (source, shim) = (directory.path().join("shim.c"), directory.path().join("shim.so"));
        let nothing = "(int file) { (void)file; return 0; }\n";
        let shams = ["int fdatasync", "int sync_file_range"].map(|sync| sync.to_owned() + nothing);
        std::fs::write(&source, shams.concat()).unwrap();
        run("cc", &["-shared", "-fPIC", "-o", shim.to_str().unwrap()], &source);
        let (mut dice, mut missed, mut tried) = (Dice::new(), 0, 0);
        for _ in 0..2 {
            let volume = Volume::new();
            for (image, acknowledged) in cuts(&volume, &mut dice, Acknowledged::default(), Some(&shim)) {
                if acknowledged.numbers.is_empty() {
                    continue;
                }
                tried += 1;
                match lost(&image, &acknowledged).await {
                    Ok(()) => {}
                    Err(lost) => {
                        println!("{lost}");
                        missed += 1;
                    }
                }
            }
        }
        println!("{missed} of {tried} cuts lost something");
        assert!(
            tried >= 5 && missed * 100 >= tried * 95,
            "{missed} of {tried}: these cuts would not show a loss"
        );
    });
}
