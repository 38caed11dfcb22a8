//! Random file operations of every kind, with moves and crashes between them. After each quiet moment, rsync must find no difference.
//!
//! A crash here ends the agent at any step, and loses no write that has reached the kernel.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{FileExt as _, PermissionsExt as _, lchown, symlink};
use std::path::{Path, PathBuf};

use rustix::fs::{
    self as sys, AtFlags, FallocateFlags, FileType, Mode, RenameFlags, Timespec, Timestamps, XattrFlags,
};
use stead_test_attribute::needs;

use super::{Cause, Outcome, Server, access_list, assert_equal, backup, servers, take};
use crate::base::attributes::ACCESS_LISTS;
use crate::features::files::mirror::disk::as_path;
use crate::features::files::mirror::manifest::BLOCK_BYTES;
use crate::features::files::seeded::Random;

const NAMES: [&[u8]; 6] = [b"a", b"b", b"a.b", b"-c d", b"\xe4\n", b".e"];
const ROUNDS: usize = 8;
/// A pipe with two names, and a symbolic link that is changed by a name which is then removed.
const HARD_SEEDS: [u32; 2] = [15, 641];

#[needs(root, "rsync")]
#[test]
fn rsync_finds_no_difference_after_random_changes_moves_and_crashes() {
    let seeds: u32 = if stead_test_needs::is_long_run() { 1_000 } else { 5 };
    // A long run begins with those that CI does not play.
    for seed in HARD_SEEDS.into_iter().chain((0..seeds).rev()) {
        println!("seed {seed}");
        play(&mut Random::from_seed(&seed.to_le_bytes()));
    }
}

fn play(random: &mut Random) {
    let [mut holder, mut standby] = servers("");
    for _ in 0..ROUNDS {
        change(&mut holder, random);
        holder.publish();
        match random.below(7) {
            0 => crash_in_switch(&holder, &mut standby, random),
            1 => {
                change(&mut holder, random);
                holder.crash();
                standby.begin(&holder);
                std::mem::swap(&mut holder, &mut standby);
            }
            2 => {
                // Without its spool, the holder has only a part of this snapshot.
                holder.crash();
                holder.publish();
                change(&mut holder, random);
                standby.take(&holder, Cause::Decision).unwrap();
            }
            3 => change(&mut standby, random),
            _ => {}
        }
        // As before a planned move. No event tells of a write by a second name that has come and gone.
        for server in [&mut holder, &mut standby] {
            server.copy.scanner().unwrap().walk_soon();
        }
        holder.publish();
        assert_eq!(standby.take(&holder, Cause::Decision).unwrap(), Outcome::Ready);
        assert_equal(&holder.path(), &standby.path());
        if random.below(4) == 0 {
            standby.begin(&holder);
            std::mem::swap(&mut holder, &mut standby);
        }
    }
    // No application could use a top directory that its owner cannot enter.
    holder.run("chmod u+rwx .");
    holder.publish();
    assert_eq!(standby.take(&holder, Cause::Decision).unwrap(), Outcome::Ready);
    backup::back_up(&standby);
    backup::assert_restores(&standby, &standby.path());
    backup::prove(&standby).unwrap();
}

/// The standby finishes by itself. This snapshot has come from events alone.
fn crash_in_switch(holder: &Server, standby: &mut Server, random: &mut Random) {
    assert_eq!(standby.prepare_changed(holder, Cause::Decision, |_| ()).unwrap(), Outcome::Ready);
    for _ in 0..2 {
        let mut steps = 0..random.below(30);
        let ended = standby
            .copy
            .finish_switch(&mut || steps.next().map(drop).ok_or(io::ErrorKind::Interrupted.into()));
        standby.crash();
        if let Err(error) = ended {
            assert_eq!(error.kind(), io::ErrorKind::Interrupted, "{error}");
            assert!(standby.copy.usable_version().is_none());
        }
    }
    take::confirm(&mut standby.copy).unwrap();
    assert_equal(&holder.path(), &standby.path());
}

fn change(server: &mut Server, random: &mut Random) {
    for _ in 0..random.below(40) {
        // Many are impossible, such as a hard link to a directory.
        let _ = change_once(&server.path(), random);
        if random.below(8) == 0 {
            server.copy.pass(&[], None).unwrap();
        }
    }
}

fn change_once(top: &Path, random: &mut Random) -> io::Result<()> {
    let all = entries(top);
    let of_kind = |is: fn(&fs::Metadata) -> bool| {
        Vec::from_iter(all.iter().filter(|path| is(&path.symlink_metadata().unwrap())))
    };
    let new = random.one_of(&of_kind(fs::Metadata::is_dir))?.join(as_path(random.one_of(&NAMES)?));
    let (any, no_link) = (random.one_of(&all)?, random.one_of(&of_kind(|found| !found.is_symlink()))?);
    let (inner, other) = (random.one_of(&all[1..]), random.one_of(&all[1..]));
    let file = random.one_of(&of_kind(fs::Metadata::is_file));
    let open = |path| File::options().write(true).open(path);
    let offset = random_size(random);
    let id = 5_000 + random.below(3);
    match random.below(24) {
        0..=2 => fs::create_dir(new)?,
        3..=6 => File::create_new(new)?.write_all_at(&random_content(random), 0)?,
        7 | 8 => open(file?)?.write_all_at(&random_content(random), offset)?,
        9 => io::Write::write_all(&mut File::options().append(true).open(file?)?, b"line\n")?,
        10 => open(file?)?.set_len(offset)?,
        11 => sys::fallocate(
            open(file?)?,
            FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
            offset,
            random_size(random),
        )?,
        12 => drop(io::copy(&mut File::open(file?)?, &mut File::create_new(new)?)?),
        13 => fs::hard_link(any, new)?,
        14 => symlink(random.one_of(&["a", "..", "/nowhere"])?, new)?,
        15 => {
            sys::mknodat(sys::CWD, new, random.one_of(&[FileType::Fifo, FileType::Socket])?, Mode::RWXU, 0)?
        }
        16 => fs::rename(inner?, new)?,
        17 => sys::renameat_with(sys::CWD, inner?, sys::CWD, other?, RenameFlags::EXCHANGE)?,
        18 => inner.and_then(|path| fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path)))?,
        19 => {
            let bits = if no_link.is_dir() { 0o10_000 } else { 0o2_000 };
            fs::set_permissions(no_link, Permissions::from_mode(random.below(bits)))?;
        }
        20 => lchown(any, Some(id), Some(id + 1))?,
        21 => {
            let time = Timespec {
                tv_sec: random.below(2_000_000_000).into(),
                tv_nsec: random.below(1_000_000_000).into(),
            };
            sys::utimensat(
                sys::CWD,
                any,
                &Timestamps { last_access: time, last_modification: time },
                AtFlags::SYMLINK_NOFOLLOW,
            )?;
        }
        _ => {
            let name = random.one_of(&[b"user.a", ACCESS_LISTS[0], ACCESS_LISTS[1]])?;
            if random.below(4) == 0 {
                sys::lremovexattr(no_link, name)?;
            } else {
                sys::lsetxattr(no_link, name, &access_list(id), XattrFlags::empty())?;
            }
        }
    }
    Ok(())
}

/// The directory itself comes first.
fn entries(directory: &Path) -> Vec<PathBuf> {
    let mut all = vec![directory.to_owned()];
    if directory.symlink_metadata().unwrap().is_dir() {
        let inner = NAMES.iter().map(|name| directory.join(as_path(name)));
        all.extend(inner.filter(|path| path.symlink_metadata().is_ok()).flat_map(|path| entries(&path)));
    }
    all
}

/// Often at the edge of a block.
fn random_size(random: &mut Random) -> u64 {
    u64::from(random.below(4)) * BLOCK_BYTES + random.one_of(&[0, 0, 1, 100, BLOCK_BYTES - 1]).unwrap()
}

/// Often with blocks that other files have too, or with zeros.
fn random_content(random: &mut Random) -> Vec<u8> {
    let mut data = vec![random.one_of(&[0, 1]).unwrap(); random_size(random).try_into().unwrap()];
    if random.below(2) == 0 {
        random.fill(&mut data);
    }
    data
}
