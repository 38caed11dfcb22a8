//! Collects the next snapshot beside the present one, and then switches to it.
//!
//! **Invariant.** The mirror does not change before all blocks are on the disk. From then on the switch needs no peer, and can be
//! repeated from its start, wherever a power cut has ended it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::time::Instant;

use rustix::fs::{self as sys, AtFlags, FileType, Mode, OFlags};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use stead_proto::features::files::FilePath;

use super::disk::{self, Key, key_of, open_existing};
use super::manifest::{Block, Hash, Kind, offset_of, parent_of};
use super::parallel;
use super::plan::{Plan, Replacement};
use super::scanner::{Known, Scanner};
use crate::base::disk::{ensure_room, start_write_back};
use crate::base::no_follow::path_of;

/// In the top directory, because no link leads from one mount to another. Only root can enter it.
const DIRECTORY: &str = ".stead-next";

pub(super) struct Staging {
    directory: File,
    /// By [its place](place_of). Each block lies at its own offset.
    fetched: BTreeMap<Vec<u8>, BTreeMap<u32, Hash>>,
    /// The last block that was looked for in the seed.
    seeded_until: Option<(FilePath, u32)>,
}

/// All that the rest of a switch needs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Switch {
    plan: Plan,
    /// The application's user could put another directory in its place.
    staging_inode: u64,
}

impl Staging {
    pub(super) fn new(top: &File) -> io::Result<Self> {
        remove(top)?;
        sys::mkdirat(top, DIRECTORY, Mode::RWXU)?;
        let directory = open_private(top)?;
        if fs::read_dir(path_of(&directory))?.next().is_some() {
            return Err(replaced());
        }
        Ok(Self { directory, fetched: BTreeMap::new(), seeded_until: None })
    }

    /// The blocks that the plan still needs. What an earlier snapshot has brought is used, or deleted.
    pub(super) fn lacking<'a>(&mut self, plan: &'a Plan) -> io::Result<Vec<(&'a Replacement, Block)>> {
        let files = plan.files.iter().filter(|file| file.inode.kind == Kind::File);
        let places: Vec<Vec<u8>> = files.clone().map(place_of).collect();
        let used: BTreeSet<&Vec<u8>> = places.iter().collect();
        for (place, _) in self.fetched.extract_if(.., |place, _| !used.contains(place)) {
            sys::unlinkat(&self.directory, place, AtFlags::empty())?;
        }
        let mut all = Vec::new();
        for (file, place) in files.zip(&places) {
            let fetched = self.fetched.get(place);
            let lacks = |(number, hash): &Block| fetched.and_then(|blocks| blocks.get(number)) != Some(hash);
            all.extend(file.written().filter(lacks).map(|block| (file, block)));
        }
        ensure_room(
            &self.directory,
            all.iter().map(|(file, (number, _))| file.inode.block_bytes(*number)).sum(),
        )?;
        let in_new = plan.files.iter().filter(|file| file.comes_with_directory);
        for directory in in_new.map(|file| parent_of(&file.path)).collect::<BTreeSet<_>>() {
            make_directory(&self.directory, name_of_directory(directory).as_bytes())?;
        }
        Ok(all)
    }

    /// Returns `false` if `data` is not that block.
    pub(super) fn add(&mut self, file: &Replacement, (number, hash): Block, data: &[u8]) -> io::Result<bool> {
        if u64::try_from(data.len()) != Ok(file.inode.block_bytes(number)) || Hash::of(data) != hash {
            return Ok(false);
        }
        let place = place_of(file);
        let staged = self.create(&place)?;
        let fetched = self.fetched.entry(place).or_default();
        // The write may fail halfway.
        fetched.insert(number, Hash::HOLE);
        staged.write_all_at(data, offset_of(number))?;
        start_write_back(&staged, offset_of(number) + file.inode.block_bytes(number));
        fetched.insert(number, hash);
        Ok(true)
    }

    /// Takes the blocks that the seed has. After `end` it stops, and the next call goes on from there.
    pub(super) fn add_seed(&mut self, seed: &File, plan: &Plan, end: Instant) -> io::Result<()> {
        for (file, (number, hash)) in self.lacking(plan)? {
            let place = Some((file.path.clone(), number));
            if place <= self.seeded_until {
                continue;
            }
            let bytes = file.inode.block_bytes(number);
            if let Some(data) = disk::read_unchecked(seed, file.path.as_bytes(), number, bytes) {
                self.add(file, (number, hash), &data)?;
            }
            self.seeded_until = place;
            if Instant::now() >= end {
                break;
            }
        }
        Ok(())
    }

    /// Nothing must be lacking. `scanner` learns of the new files, so that it need not read them again.
    pub(super) fn seal(self, top: &File, mut plan: Plan, scanner: &mut Scanner) -> io::Result<Switch> {
        let new: Vec<&Replacement> = plan.files.iter().filter(|file| file.base.is_none()).collect();
        let completed = parallel::map(&new, |file| {
            self.complete(file).map_err(|error| disk::at(file.path.as_bytes(), &error))
        });
        let written = completed.into_iter().collect::<io::Result<Vec<_>>>()?;
        plan.files.retain(|file| !file.comes_with_directory);

        let mut patch_bytes = 0;
        for file in &plan.files {
            let Some(base) = &file.base else { continue };
            let (parent, name) =
                (open_existing(top, parent_of(base), OFlags::DIRECTORY)?, name_of_base(&file.path));
            sys::linkat(parent, base.parts().1, &self.directory, &name, AtFlags::empty())?;
            let linked = open_existing(&self.directory, name.as_bytes(), OFlags::PATH)?.metadata()?;
            if Some(key_of(&linked)) != scanner.key_of(base) || !linked.is_file() {
                return Err(io::Error::other(format!("a program here has replaced {base}")));
            }
            patch_bytes += file.written().map(|(number, _)| file.inode.block_bytes(number)).sum::<u64>();
        }
        ensure_room(&self.directory, patch_bytes)?;
        sys::syncfs(top)?;
        scanner.learn(written.into_iter().flatten());
        Ok(Switch { plan, staging_inode: self.directory.metadata()?.ino() })
    }

    fn complete(
        &self,
        file @ Replacement { inode, blocks, .. }: &Replacement,
    ) -> io::Result<Option<(Key, Known)>> {
        let place = &*place_of(file);
        let make_node = |kind| sys::mknodat(&self.directory, place, kind, Mode::empty(), 0);
        match &inode.kind {
            Kind::SymbolicLink(target) => sys::symlinkat(target.as_slice(), &self.directory, place)?,
            Kind::Pipe => make_node(FileType::Fifo)?,
            Kind::Socket => make_node(FileType::Socket)?,
            Kind::File | Kind::Directory => {
                let staged = self.create(place)?;
                if staged.metadata()?.len() != inode.bytes {
                    staged.set_len(inode.bytes)?;
                }
                for number in self.fetched.get(place).into_iter().flat_map(BTreeMap::keys) {
                    if blocks.binary_search_by_key(number, |(number, _)| *number).is_err() {
                        disk::make_hole(&staged, inode, *number)?;
                    }
                }
                disk::set_metadata(&staged, inode)?;
                // A link would change the stamp of any other.
                let describe = || Known::of_file(&file.path, staged, |_, _| Ok(blocks.clone()));
                return Ok(file.comes_with_directory.then(describe).flatten());
            }
        }
        disk::set_metadata(&open_existing(&self.directory, place, OFlags::PATH)?, inode)?;
        Ok(None)
    }

    fn create(&self, place: &[u8]) -> io::Result<File> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        Ok(sys::openat(&self.directory, place, flags, Mode::RUSR | Mode::WUSR)?.into())
    }
}

impl Switch {
    /// Afterwards, the new state is on the disk. `step` comes before each change, and its error ends the switch.
    pub(super) fn run(&self, top: &File, step: &mut dyn FnMut() -> io::Result<()>) -> io::Result<()> {
        let (staging, Plan { removed, directories, files, .. }) = (open_private(top)?, &self.plan);
        if staging.metadata()?.ino() != self.staging_inode {
            return Err(replaced());
        }
        let mut change = |path: &FilePath, work: &dyn Fn() -> io::Result<()>| {
            step()?;
            work().map_err(|error| disk::at(path.as_bytes(), &error))
        };
        for (path, is_directory) in removed {
            change(path, &|| remove_entry(top, path, *is_directory))?;
        }
        for path in directories.keys() {
            change(path, &|| place_directory(&staging, top, path))?;
        }
        for file in files {
            let mut staged = name_of(&file.path);
            if file.base.is_some() {
                change(&file.path, &|| patch(&staging, file))?;
                staged = name_of_base(&file.path);
            }
            for path in file.names() {
                change(path, &|| link(&staging, &staged, top, path))?;
            }
        }
        for (path, inode) in directories.iter().rev() {
            change(path, &|| {
                disk::set_metadata(&open_existing(top, path.as_bytes(), OFlags::DIRECTORY)?, inode)
            })?;
        }
        disk::set_metadata(top, &self.plan.top)?;
        Ok(sys::syncfs(top)?)
    }
}

/// Deletes what was collected, and leaves the time of the top directory as it is.
pub(super) fn remove(top: &File) -> io::Result<()> {
    let (path, modified) = (path_of(top).join(DIRECTORY), top.metadata()?.modified()?);
    match path.symlink_metadata() {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path)?,
        Ok(_) => fs::remove_file(path)?,
        Err(_) => return Ok(()),
    }
    top.set_modified(modified)
}

fn open_private(top: &File) -> io::Result<File> {
    let directory = open_existing(top, DIRECTORY.as_bytes(), OFlags::DIRECTORY)?;
    let found = directory.metadata()?;
    let is_private = found.uid() == rustix::process::geteuid().as_raw() && found.mode() & 0o077 == 0;
    if is_private { Ok(directory) } else { Err(replaced()) }
}

fn replaced() -> io::Error {
    io::Error::other(format!("a program here has replaced {DIRECTORY}"))
}

/// An entry of the other kind is the new one, from an earlier try.
fn remove_entry(top: &File, path: &FilePath, is_directory: bool) -> io::Result<()> {
    let Some(parent) = disk::open(top, parent_of(path), OFlags::DIRECTORY)? else { return Ok(()) };
    let flags = if is_directory { AtFlags::REMOVEDIR } else { AtFlags::empty() };
    match sys::unlinkat(&parent, path.parts().1, flags) {
        Ok(()) | Err(Errno::NOENT | Errno::ISDIR | Errno::NOTDIR) => Ok(()),
        // It has what no manifest lists, such as a device.
        Err(Errno::NOTEMPTY) => fs::remove_dir_all(path_of(&parent).join(disk::as_path(path.parts().1))),
        Err(error) => Err(error.into()),
    }
}

/// A new one may wait with its files. That is much quicker than a link for each.
fn place_directory(staging: &File, top: &File, path: &FilePath) -> io::Result<()> {
    let (parent, name) = (open_existing(top, parent_of(path), OFlags::DIRECTORY)?, path.parts().1);
    match sys::renameat(staging, name_of_directory(path.as_bytes()), &parent, name) {
        Err(Errno::NOENT | Errno::NOTEMPTY | Errno::EXIST) => make_directory(&parent, name),
        renamed => Ok(renamed?),
    }
}

fn make_directory(parent: &File, name: &[u8]) -> io::Result<()> {
    match sys::mkdirat(parent, name, Mode::RWXU) {
        Ok(()) | Err(Errno::EXIST) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

fn patch(staging: &File, Replacement { path, inode, blocks, .. }: &Replacement) -> io::Result<()> {
    let (base, staged) =
        (open_existing(staging, name_of_base(path).as_bytes(), OFlags::WRONLY)?, name_of(path));
    // No peer's bytes must ever be in a file with setuid or capabilities. A change of the owner removes both.
    disk::set_metadata(&base, inode)?;
    base.set_len(inode.bytes)?;
    for &(number, hash) in blocks {
        if hash == Hash::HOLE {
            disk::make_hole(&base, inode, number)?;
            continue;
        }
        let data = disk::read_block(staging, staged.as_bytes(), (number, hash), inode.block_bytes(number));
        base.write_all_at(&data.ok_or(io::ErrorKind::InvalidData)?, offset_of(number))?;
    }
    disk::set_metadata(&base, inode)
}

fn link(staging: &File, staged: &str, top: &File, path: &FilePath) -> io::Result<()> {
    let (parent, name) = (open_existing(top, parent_of(path), OFlags::DIRECTORY)?, path.parts().1);
    let link = || sys::linkat(staging, staged, &parent, name, AtFlags::empty());
    match link() {
        Err(Errno::EXIST) => Ok(sys::unlinkat(&parent, name, AtFlags::empty()).and_then(|()| link())?),
        linked => Ok(linked?),
    }
}

/// Where a file, or its changed blocks, wait in the staging directory.
fn place_of(Replacement { path, comes_with_directory, .. }: &Replacement) -> Vec<u8> {
    if *comes_with_directory {
        [name_of_directory(parent_of(path)).as_bytes(), b"/", path.parts().1].concat()
    } else {
        name_of(path).into()
    }
}

fn name_of_directory(path: &[u8]) -> String {
    format!("{}.directory", Hash::of(path).file_name())
}

fn name_of(path: &FilePath) -> String {
    Hash::of(path.as_bytes()).file_name()
}

fn name_of_base(path: &FilePath) -> String {
    format!("{}.base", name_of(path))
}
