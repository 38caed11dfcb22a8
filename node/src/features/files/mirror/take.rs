//! Makes this server's directory equal to a snapshot.
//!
//! **Invariant.** What only this server has is set aside first. Nothing changes at an excluded path, behind a mount point, or in a file
//! with a name outside the mirror.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Instant;

use rustix::fs::OFlags;
use stead_proto::features::files::FilePath;
use stead_proto::features::files::mirror::Amount;
use stead_proto::features::files::sqlite::{Live, Version};
use stead_proto::limits::DAY_MS;

use super::copy::{LocalCopy, Record};
use super::disk::{self, key_of};
use super::fetch;
use super::loss;
use super::manifest::{Manifest, parent_of};
use super::plan::Plan;
use super::scanner::Scanner;
use super::scope::Scope;
use super::staging::Staging;
use crate::base::disk::{Stamp, total_and_free_bytes};
use crate::base::{clock, no_follow};
use crate::features::files::intake::{CHANGE_BYTES, over_quota};
use crate::features::files::omissions::Omission;
use crate::features::files::peer::Peer;
use crate::features::files::trash::Trash;

/// The kernel's times lag behind the clock by less.
const TICK_MS_MAX: u64 = 20;

/// Why a snapshot is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Following,
    /// The same, after a change was held for long enough.
    Overdue,
    /// An operator has accepted or rejected a change.
    Decision,
    Restore,
}

pub(super) struct Target<'a> {
    pub(super) version: Version,
    /// With this server's ids of users and groups.
    pub(super) manifest: Manifest,
    pub(super) scope: Scope,
    pub(super) cause: Cause,
    pub(super) peer: &'a dyn Peer,
    /// No more blocks are asked for after this time.
    pub(super) end: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The switch is recorded, and [`confirm`] carries it out.
    Ready,
    /// Of so many blocks, not all have arrived.
    Lacking { wanted: usize, arrived: usize },
    /// It looks like a mistake.
    Held,
}

impl Cause {
    const fn is_ordered(self) -> bool {
        matches!(self, Self::Decision | Self::Restore)
    }
}

/// Where the changes are that visitors have made only here.
pub(in crate::features::files) fn lost_directory(home: &Path) -> PathBuf {
    home.join("lost")
}

/// Where the files of a mass deletion are, if no operator has decided about it in time.
pub(in crate::features::files) fn deleted_directory(home: &Path) -> PathBuf {
    home.join("deleted")
}

/// Fetches what is lacking. The directory stays as it is.
pub(super) fn prepare(copy: &mut LocalCopy, mut target: Target<'_>) -> io::Result<Outcome> {
    if copy.finish_switch(&mut || Ok(())).is_err() && copy.record.switch.is_some() {
        // A peer is there, so what is half done can be repaired like any other difference.
        (copy.record.switch, copy.record.version) = (None, None);
        copy.record.switched_unix_ms = clock::unix_ms();
        copy.store()?;
    }
    let (old, now) = (copy.look()?.manifest, clock::unix_ms());
    // With only a part, an application may offer its installer to any visitor.
    if !target.scope.is_whole() && copy.usable_version().is_none() {
        return Err(io::Error::other(
            "the holder copies only a part of it, which is no use for a first copy",
        ));
    }
    target.scope.complete(&mut target.manifest, &old);
    let scanner = copy.scanner.as_ref().ok_or(io::ErrorKind::NotFound)?;
    let top = scanner.top.clone();
    respect_local_paths(scanner, &mut target.manifest)?;
    let new = &target.manifest;
    if new.top.user == 0 && !copy.settings.intake.root {
        return Err(io::Error::other("it belongs to root there. Set `root = true` for a container's volume"));
    }
    let shared_unix_ms = if copy.record.version.is_some() { copy.record.shared_unix_ms } else { now };
    let lost = copy.lost.after(&old, new, shared_unix_ms, now);
    let is_suspect = lost.is_none();
    if !target.cause.is_ordered() && holds(copy, &top, &old, &target, is_suspect)? {
        return Ok(Outcome::Held);
    }
    let quota_base = admit(copy, old.amount(), &target)?;
    let plan = Plan::new(&old, new, |path, names| has_only_these_names(scanner, path, names));

    let mut switch = None;
    if plan.is_empty() && copy.staging.is_none() {
        disk::set_metadata(&top, &new.top)?;
    } else {
        let mut staging = copy.staging.take().map_or_else(|| Staging::new(&top), Ok)?;
        if target.cause == Cause::Restore {
            stage_own_blocks(copy, &top, &old, &plan, &mut staging)?;
        }
        if let Ok(seed) = no_follow::open_path(&copy.settings.seed) {
            staging.add_seed(&seed, &plan, target.end)?;
        }
        let wanted = staging.lacking(&plan)?;
        match fetch::blocks(target.peer, &mut staging, &wanted, target.end) {
            Ok(arrived) if arrived == wanted.len() => {}
            Err(error) if error.kind() != io::ErrorKind::TimedOut => return Err(error),
            arrived => {
                copy.staging = Some(staging);
                return Ok(Outcome::Lacking { wanted: wanted.len(), arrived: arrived? });
            }
        }
        if let Err(error) = set_aside(copy, &top, &old, &target) {
            copy.staging = Some(staging);
            return Err(error);
        }
        switch = Some(staging.seal(&top, plan, copy.scanner.as_mut().ok_or(io::ErrorKind::NotFound)?)?);
    }
    keep_history(copy, &top, &old, new, is_suspect || target.cause == Cause::Restore);

    let (digest, entries) = (new.digest()?, new.amount().files);
    let switched_unix_ms =
        if copy.record.is_original || !copy.is_whole() { now } else { copy.record.switched_unix_ms };
    let version = Some(target.version);
    let next = Record {
        version,
        digest,
        entries,
        is_original: false,
        switched_unix_ms,
        quota_base,
        switch,
        ..copy.record.clone()
    };
    let before = std::mem::replace(&mut copy.record, next);
    copy.store().inspect_err(|_| copy.record = before)?;
    // From here on no backup can pin the old state, because that is no longer offered.
    let mut offered = copy.offer.lock();
    offered.has_older_part = !target.scope.is_whole();
    let pins = offered.pins.all();
    drop(offered);
    for pin in pins {
        pin.save_replaced(&old, new);
    }
    copy.forget_division();
    copy.set_lost(lost.filter(|_| !target.cause.is_ordered()).unwrap_or_default());
    Ok(Outcome::Ready)
}

/// Switches, and reads all that has changed again.
pub(super) fn confirm(copy: &mut LocalCopy) -> io::Result<()> {
    copy.look()?;
    if copy.is_whole() {
        return Ok(());
    }
    Err(io::Error::other(
        "the copy differs at once. Another program writes to it, or its file system cannot store all times and attributes",
    ))
}

/// Returns whether the snapshot is refused. An overdue one passes once all the files that it loses are kept.
fn holds(
    copy: &LocalCopy,
    top: &File,
    old: &Manifest,
    target: &Target<'_>,
    is_suspect: bool,
) -> io::Result<bool> {
    let (Record { shared_unix_ms, switched_unix_ms, .. }, new) = (&copy.record, &target.manifest);
    // The endpoint may be on a new server, where the application has only set itself up. But if a second server has written to the
    // mirror, it is this one that is new.
    let has_one_author = target.version.changes.keys().all(|node| *node == target.version.author);
    if copy.settings.is_first
        && *shared_unix_ms == 0
        && has_one_author
        && !loss::vanishing(old, new).is_empty()
    {
        return Ok(true);
    }
    if !is_suspect || target.cause != Cause::Overdue {
        return Ok(is_suspect);
    }
    let kept = Trash(deleted_directory(&copy.settings.home).join(switched_unix_ms.to_string()));
    for (path, _) in loss::vanishing(old, new) {
        let place = kept.0.join("files").join(disk::as_path(path.as_bytes()));
        if !place.is_file() {
            kept.keep_at(&place, disk::open_existing(top, path.as_bytes(), OFlags::RDONLY)?)?;
            // The next round goes on here.
            if Instant::now() >= target.end {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Afterwards, `new` has only those excluded directories that are to be made.
fn respect_local_paths(scanner: &Scanner, new: &mut Manifest) -> io::Result<()> {
    let is_here =
        |path: &FilePath| !matches!(disk::open(&scanner.top, path.as_bytes(), OFlags::PATH), Ok(None));
    let mounts =
        scanner.skipped.iter().filter(|(_, why)| **why == Omission::MountPoint).map(|(path, _)| path);
    for path in mounts.chain(&scanner.exclude) {
        if new.entries.contains_key(path) || (is_here(path) && !new.has_directory(parent_of(path))) {
            return Err(io::Error::other(format!(
                "that would replace {path}, which is excluded or a mount point here. Remove it here"
            )));
        }
    }
    let mut missing = std::mem::take(&mut new.excluded_directories);
    missing.retain(|path, _| {
        scanner.exclude.contains(path) && !is_here(path) && new.has_directory(parent_of(path))
    });
    new.excluded_directories = missing;
    Ok(())
}

/// Fails if the directory would grow by more than the quota. Returns the base for the next check. The first copy is free.
fn admit(copy: &LocalCopy, old: Amount, target: &Target<'_>) -> io::Result<(u64, u64)> {
    let [old_bytes, new_bytes] =
        [old, target.manifest.amount()].map(|all| all.bytes + all.files * CHANGE_BYTES);
    let (today, (day, base_bytes)) = (clock::unix_ms() / DAY_MS, copy.record.quota_base);
    if copy.usable_version().is_none() || target.cause.is_ordered() {
        return Ok((today, new_bytes));
    }
    let base_bytes = if day == today && !copy.record.is_original { base_bytes } else { old_bytes };
    let disk_bytes = total_and_free_bytes(&copy.settings.path).map_or(u64::MAX, |[total, _]| total);
    let quota_bytes = copy.settings.intake.quota_bytes(disk_bytes);
    // A snapshot cannot be taken in parts, so the days without one add up.
    let days = if day == 0 { 1 } else { today.saturating_sub(day).max(1) };
    if new_bytes.saturating_sub(base_bytes) > quota_bytes.saturating_mul(days) {
        return Err(over_quota(quota_bytes));
    }
    Ok((today, base_bytes.max(new_bytes.saturating_sub(quota_bytes))))
}

fn has_only_these_names(scanner: &Scanner, path: &FilePath, names: usize) -> bool {
    let found =
        disk::open_existing(&scanner.top, path.as_bytes(), OFlags::PATH).and_then(|file| file.metadata());
    found.is_ok_and(|found| {
        Some(key_of(&found)) == scanner.key_of(path) && found.nlink().try_into() == Ok(names)
    })
}

/// A block of an earlier state is in the history, or anywhere in the directory.
fn stage_own_blocks(
    copy: &LocalCopy,
    top: &File,
    old: &Manifest,
    plan: &Plan,
    staging: &mut Staging,
) -> io::Result<()> {
    let mut places = BTreeMap::new();
    for (path, inode) in old.files() {
        places.extend(inode.blocks.iter().map(|(number, hash)| (hash, (path, *number))));
    }
    for (file, (number, hash)) in staging.lacking(plan)? {
        let read = |(path, at): &(&FilePath, u32)| {
            disk::read_block(top, path.as_bytes(), (*at, hash), file.inode.block_bytes(number))
        };
        if let Some(data) = places.get(&hash).and_then(read).or_else(|| copy.history.block(hash)) {
            staging.add(file, (number, hash), &data)?;
        }
    }
    Ok(())
}

/// Keeps the files that have changed here, and that the snapshot replaces or deletes.
fn set_aside(copy: &LocalCopy, top: &File, old: &Manifest, target: &Target<'_>) -> io::Result<()> {
    let (Record { version, is_original, switched_unix_ms, .. }, home) = (&copy.record, &copy.settings.home);
    let live = if copy.is_whole() && !copy.was_divided() { Live::Same } else { Live::Changed };
    let has_unsent = *is_original && target.version.lacks_changes_of(version.as_ref(), live);
    if !has_unsent && live == Live::Same {
        return Ok(());
    }
    let has_sent_all_until_then = *is_original && !copy.was_divided();
    let sent_unix_ms =
        target.version.changes.get(&copy.settings.me).filter(|_| has_sent_all_until_then).copied();
    let since_unix_ms = sent_unix_ms.unwrap_or(0).max(*switched_unix_ms).saturating_sub(TICK_MS_MAX);
    let (trash, now) = (Trash(home.join("trash")), clock::unix_ms());
    let generation = version.as_ref().map_or(0, |version| version.generation);
    for (path, _) in loss::vanishing(old, &target.manifest) {
        let Some(file) = disk::open(top, path.as_bytes(), OFlags::RDONLY)? else { continue };
        let found = file.metadata()?;
        if !found.is_file() || Stamp::of(&found).changed_unix_ms() < since_unix_ms {
            continue;
        }
        trash.make_day(now)?;
        if has_unsent && target.cause != Cause::Restore {
            trash.keep_at(
                &lost_directory(home).join(generation.to_string()).join(disk::as_path(path.as_bytes())),
                file,
            )?;
            continue;
        }
        match trash.keep_at(&trash.first_place(now, path), file) {
            // A file had the name of one of its directories today, or the reverse.
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::NotADirectory | io::ErrorKind::IsADirectory | io::ErrorKind::AlreadyExists
                ) => {}
            kept => kept?,
        }
    }
    Ok(())
}

/// A current copy matters more than an earlier state, so a failure stops nothing.
fn keep_history(copy: &mut LocalCopy, top: &File, old: &Manifest, new: &Manifest, is_drastic: bool) {
    let Record { version, is_original, switched_unix_ms, .. } = &copy.record;
    let is_due = *is_original || is_drastic || copy.history.is_due();
    let mut kept = Ok(());
    if is_due && (*is_original || copy.is_whole()) {
        let changed_unix_ms = version.as_ref().and_then(|own| own.changes.get(&copy.settings.me).copied());
        let since_unix_ms = match (is_original, copy.is_whole()) {
            (true, true) => changed_unix_ms.unwrap_or(0).max(*switched_unix_ms).min(clock::unix_ms()),
            (true, false) => clock::unix_ms(),
            (false, _) => *switched_unix_ms,
        };
        kept = copy.history.add(old, since_unix_ms);
    }
    if let Err(error) = kept.and(copy.history.keep_blocks(top, old, new)) {
        tracing::warn!(path = %copy.settings.path.display(), %error, "cannot keep an earlier state");
    }
}
