//! Keeps track of a directory while it changes, and tells when all that it knows is of one instant.
//!
//! **Invariant.** A pass reads whatever may have changed before it. If nothing has changed during the pass, the result is a state
//! that a power cut could have left.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::fs::OFlags;
use serde::{Deserialize, Serialize};
use stead_proto::features::files::{FilePath, RESERVED};

use super::contents::Contents;
use super::disk::{self, Described, Key, key_of};
use super::manifest::{Block, Entry, Inode, Kind, Manifest, parent_of};
use super::open_files::OpenFiles;
use super::parallel;
use super::scope::Scope;
use super::spool::Spool;
use crate::base::clock;
use crate::base::disk::Stamp;
use crate::base::no_follow::{is_absent, path_of};
use crate::features::files::omissions::Omission;
use crate::features::files::tree::Unusable;
use crate::features::files::watcher::{Paths, Watcher, at_or_below, is_below};

/// No event tells of a mount, or of a write through a hard link from outside. A look at everything is followed by a pause so
/// many times as long.
const PAUSE_PER_WALK: u32 = 200;
/// Linux has written a file to the disk by then. Before, a power cut could keep its stamp and lose its content.
const WRITTEN_WITHIN_MS: u64 = 120_000;

/// It is stored, so that a restart need not read all files.
pub(super) type Cache = BTreeMap<Key, Known>;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Known {
    inode: Arc<Inode>,
    /// `None` if it must be read again.
    stamp: Option<Stamp>,
    /// One of its names.
    path: FilePath,
    is_privileged: bool,
    has_hard_links: bool,
}

/// The circumstances of a pass.
#[derive(Clone, Copy)]
pub(super) struct Pass<'a> {
    /// Those that are known to write here.
    pub(super) processes: &'a [u32],
    /// Gets the blocks that have changed.
    pub(super) spool: Option<&'a Spool>,
    /// Until when the processes stand still.
    pub(super) paused_until: Option<Instant>,
    /// With more entries, it fails.
    pub(super) entries_max: usize,
}

pub(super) struct Scanner {
    pub(super) top: Arc<File>,
    pub(super) exclude: Paths,
    /// The entries that are not copied at all.
    pub(super) skipped: BTreeMap<FilePath, Omission>,
    /// The last path that has changed.
    pub(super) busy: Option<FilePath>,
    /// The file that took longest to read since this was last cleared, with that time.
    pub(super) slowest: Option<(Duration, FilePath)>,
    scope: Scope,
    /// The directories with a name that makes too long a path.
    too_deep: BTreeSet<Vec<u8>>,
    watcher: Watcher,
    names: BTreeMap<FilePath, Key>,
    inodes: Cache,
    contents: Contents,
    /// What the next pass reads.
    doubtful: Paths,
    /// In the last pass.
    mapped: Paths,
    next_walk: Instant,
    /// Counts the changes that passes have found.
    changes: u64,
    /// The last one, with that count.
    manifest: Option<(u64, Arc<Manifest>)>,
}

impl Known {
    /// `None` unless it is a regular file with one name.
    pub(super) fn of_file(
        path: &FilePath,
        file: File,
        blocks: impl FnOnce(File, &Metadata) -> io::Result<Vec<Block>>,
    ) -> Option<(Key, Self)> {
        let found = file.metadata().ok().filter(|found| found.is_file() && found.nlink() == 1)?;
        let Described { inode, is_privileged } = disk::describe(&file, &found).ok()??;
        let (inode, stamp) =
            (Inode { blocks: blocks(file, &found).ok()?, ..inode }.into(), Some(Stamp::of(&found)));
        Some((
            key_of(&found),
            Self { inode, stamp, path: path.clone(), is_privileged, has_hard_links: false },
        ))
    }
}

impl Scanner {
    pub(super) fn new(top: Arc<File>, exclude: Paths, inodes: Cache) -> Self {
        Self {
            top,
            exclude,
            skipped: BTreeMap::new(),
            busy: None,
            slowest: None,
            scope: Scope::Whole,
            too_deep: BTreeSet::new(),
            watcher: Watcher::default(),
            names: BTreeMap::new(),
            inodes,
            contents: Contents::default(),
            doubtful: Paths::new(),
            mapped: Paths::new(),
            next_walk: Instant::now(),
            changes: 0,
            manifest: None,
        }
    }

    pub(super) const fn scope(&self) -> &Scope {
        &self.scope
    }

    /// After a change, the next pass looks at all that is in the new scope.
    pub(super) fn set_scope(&mut self, scope: Scope) {
        if scope == self.scope {
            return;
        }
        self.check_skipped();
        self.has_events();
        for path in std::mem::take(&mut self.doubtful) {
            if let Some(known) = self.names.get(&path).and_then(|key| self.inodes.get_mut(key)) {
                known.stamp = None;
            }
        }
        self.scope = scope;
        self.watcher = Watcher::default();
    }

    /// Whether the kernel has told of a change since the last pass.
    pub(super) fn has_events(&mut self) -> bool {
        let changed = self.watcher.take_changed().unwrap_or_default();
        self.doubt(changed);
        !self.doubtful.is_empty()
    }

    /// Has the next pass read these paths, whatever their stamps say.
    pub(super) fn doubt(&mut self, mut paths: Paths) {
        paths.retain(|path| !self.is_excluded(path) && self.scope.reads(path.as_bytes()));
        self.doubtful.extend(paths);
    }

    /// Takes files that are about to appear, and that no other program has been able to open so far.
    pub(super) fn learn(&mut self, files: impl Iterator<Item = (Key, Known)>) {
        let now = clock::unix_ms();
        for (key, known) in files.filter(|(_, known)| known.stamp.is_some_and(|stamp| stamp.is_settled(now)))
        {
            self.inodes.entry(key).or_insert(known);
        }
    }

    /// Has the next pass look at everything.
    pub(super) fn walk_soon(&mut self) {
        self.next_walk = Instant::now();
    }

    /// Returns whether the result is of one instant. After a pause, [`Self::check_skipped`] must confirm that.
    pub(super) fn pass(&mut self, pass: Pass<'_>) -> io::Result<bool> {
        let changes_before = self.changes;
        self.has_events();
        self.doubt_open_files(&OpenFiles::of(pass.processes));
        let paths = std::mem::take(&mut self.doubtful);
        self.read(paths, pass).inspect_err(|_| self.watcher = Watcher::default())?;

        let is_same = self.changes == changes_before;
        let is_paused = pass.paused_until.is_some_and(|end| Instant::now() < end);
        if self.has_events() {
            self.busy = self.doubtful.first().cloned();
            return Ok(false);
        }
        let was_still = is_same || (!self.watcher.is_blind() && (is_paused || self.mapped.is_empty()));
        Ok(was_still && (pass.paused_until.is_some() || self.check_skipped()))
    }

    /// Returns whether all that the passes have skipped of large files is as it was.
    pub(super) fn check_skipped(&mut self) -> bool {
        let changed = self.contents.check();
        for key in &changed {
            self.inodes.entry(*key).and_modify(|known| known.stamp = None);
            let names = self.names.iter().filter(|(_, of_name)| *of_name == key);
            self.doubtful.extend(names.map(|(path, _)| path.clone()));
        }
        changed.is_empty()
    }

    /// The same pointer for as long as nothing changes.
    pub(super) fn manifest(&mut self) -> io::Result<Arc<Manifest>> {
        let top = self.directory(b"")?.ok_or(io::ErrorKind::NotFound)?;
        let mut excluded_directories = BTreeMap::new();
        for path in &self.exclude {
            // It may be a mount point. Its time changes with what is left out.
            if let Ok(Some(inode)) = self.directory(path.as_bytes()) {
                excluded_directories.insert(path.clone(), Inode { modified: (0, 0), ..inode });
            }
        }
        if let Some((changes, last)) = &self.manifest
            && (*changes, &last.top, &last.excluded_directories)
                == (self.changes, &top, &excluded_directories)
        {
            return Ok(last.clone());
        }
        let (mut first_names, mut entries) = (BTreeMap::<Key, &FilePath>::new(), Vec::new());
        for (path, key) in &self.names {
            let known = self.inodes.get_mut(key).expect("an inode is known before its name");
            let first = *first_names.entry(*key).or_insert(path);
            known.path.clone_from(first);
            let entry = if first == path {
                Entry::Inode(known.inode.clone())
            } else {
                Entry::HardLink(first.clone())
            };
            entries.push((path.clone(), entry));
        }
        // What is out of scope need not all be read again when it comes back.
        self.inodes
            .retain(|key, known| first_names.contains_key(key) || !self.scope.reads(known.path.as_bytes()));
        self.contents.retain(|key| first_names.contains_key(key));
        let manifest =
            Arc::new(Manifest { top, entries: entries.into_iter().collect(), excluded_directories });
        self.manifest = Some((self.changes, manifest.clone()));
        Ok(manifest)
    }

    pub(super) fn key_of(&self, path: &FilePath) -> Option<Key> {
        self.names.get(path).copied()
    }

    pub(super) fn is_excluded(&self, path: &FilePath) -> bool {
        self.exclude.contains(path) || is_below(&self.exclude, path.as_bytes())
    }

    pub(super) fn omissions(&self) -> impl Iterator<Item = (&[u8], Omission)> {
        let privileged = self.inodes.values().filter(|known| known.is_privileged);
        let skipped = self.skipped.iter().map(|(path, why)| (path.as_bytes(), *why));
        skipped
            .chain(self.too_deep.iter().map(|path| (path.as_slice(), Omission::LongPath)))
            .chain(privileged.map(|known| (known.path.as_bytes(), Omission::Privileges)))
    }

    pub(super) fn cache(&self) -> Cache {
        let written_unix_ms = clock::unix_ms().saturating_sub(WRITTEN_WITHIN_MS);
        let mut cache = self.inodes.clone();
        cache.retain(|_, known| known.stamp.is_some_and(|stamp| stamp.changed_unix_ms() < written_unix_ms));
        cache.retain(|key, _| self.contents.is_checked(key));
        cache
    }

    fn doubt_open_files(&mut self, open: &OpenFiles) {
        let known = open.mapped.iter().flat_map(|inode| self.inodes.range((*inode, 0)..=(*inode, u64::MAX)));
        let mut mapped: Paths = known.map(|(_, known)| known.path.clone()).collect();
        mapped.retain(|path| self.scope.covers(path.as_bytes()));
        let mut paths = &mapped | &self.mapped;
        for file in &open.files {
            let changed = self.inodes.get(&key_of(file)).filter(|known| known.stamp != Some(Stamp::of(file)));
            paths.extend(changed.map(|known| known.path.clone()));
        }
        self.mapped = mapped;
        self.doubt(paths);
    }

    fn read(&mut self, mut paths: Paths, pass: Pass<'_>) -> io::Result<()> {
        let keys: BTreeSet<Key> = paths.iter().filter_map(|path| self.key_of(path)).collect();
        for key in &keys {
            self.inodes.entry(*key).and_modify(|known| known.stamp = None);
        }
        let is_blind = self.watcher.is_blind();
        if is_blind {
            self.watcher = Watcher::new();
        }
        if is_blind || (Instant::now() >= self.next_walk && pass.paused_until.is_none()) {
            let begun = Instant::now();
            (self.skipped, self.too_deep) = Default::default();
            let found = self.walk(vec![Vec::new()], pass)?;
            self.next_walk = Instant::now() + begun.elapsed() * PAUSE_PER_WALK;
            return self.replace(self.names.keys().cloned().collect(), found, pass);
        }
        let (mut before, mut found) = (Paths::new(), Vec::new());
        let outermost: Vec<&FilePath> =
            paths.iter().filter(|path| !is_below(&paths, path.as_bytes())).collect();
        for path in &outermost {
            before.extend(at_or_below(&self.names, path).map(|(path, _)| path.clone()));
        }
        self.skipped.retain(|path, _| !paths.contains(path) && !is_below(&paths, path.as_bytes()));
        let below = self.walk(outermost.iter().map(|path| path.as_bytes().into()).collect(), pass)?;
        // A change in a directory changes its time.
        let parents: Paths =
            outermost.iter().filter_map(|path| parent_of(path).to_vec().try_into().ok()).collect();
        paths = outermost.into_iter().cloned().chain(parents).collect();
        for path in paths {
            if let Some(entry) = self.open(path.as_bytes(), OFlags::PATH)? {
                found.push((path, entry.metadata()?));
            }
        }
        found.extend(below);
        self.replace(before, found, pass)
    }

    /// Lists all that is below these paths. It reads no file, so too many are refused at once.
    fn walk(
        &mut self,
        mut directories: Vec<Vec<u8>>,
        pass: Pass<'_>,
    ) -> io::Result<Vec<(FilePath, Metadata)>> {
        let mut all = Vec::new();
        while let Some(inner) = directories.pop() {
            let Some(directory) = self.open(&inner, OFlags::DIRECTORY)? else { continue };
            self.watcher.watch(&path_of(&directory).join("."), &inner);
            let slash: &[u8] = if inner.is_empty() { b"" } else { b"/" };
            for entry in fs::read_dir(path_of(&directory))? {
                let (name, found) = match entry.and_then(|entry| Ok((entry.file_name(), entry.metadata()?))) {
                    Err(error) if is_absent(&error) => continue,
                    entry => entry.map_err(|error| disk::at(&inner, &error))?,
                };
                match FilePath::try_from([&inner, slash, name.as_bytes()].concat()) {
                    Ok(path) if self.exclude.contains(&path) || !self.scope.reads(path.as_bytes()) => {}
                    Ok(path) => {
                        directories.extend(found.is_dir().then(|| path.as_bytes().into()));
                        all.push((path, found));
                    }
                    Err(_) if name.as_bytes().starts_with(RESERVED.as_bytes()) => {}
                    Err(_) => drop(self.too_deep.insert(inner.clone())),
                }
                if all.len() > pass.entries_max {
                    return Err(too_many());
                }
            }
        }
        Ok(all)
    }

    /// Puts the entries that were `found` in the place of those `before`.
    fn replace(
        &mut self,
        mut before: Paths,
        found: Vec<(FilePath, Metadata)>,
        pass: Pass<'_>,
    ) -> io::Result<()> {
        self.read_new_files(&found, pass.spool);
        let mut unlinked = BTreeSet::new();
        for (path, listed) in found {
            let examined =
                self.examine(&path, &listed, pass).map_err(|error| disk::at(path.as_bytes(), &error))?;
            let Some(key) = examined else { continue };
            before.remove(&path);
            let old = self.names.insert(path.clone(), key);
            if old != Some(key) {
                unlinked.extend(old);
                self.note_change(path);
            }
        }
        for path in before {
            unlinked.extend(self.names.remove(&path));
            self.note_change(path);
        }
        if self.names.len() > pass.entries_max {
            return Err(too_many());
        }
        // A file may have been written by a name that is gone, and have another.
        unlinked.retain(|key| {
            self.inodes.get(key).is_some_and(|known| known.has_hard_links && known.stamp.is_none())
        });
        let others =
            self.names.iter().take_while(|_| !unlinked.is_empty()).filter(|(_, key)| unlinked.contains(key));
        for path in Vec::from_iter(others.map(|(path, _)| path.clone())) {
            if let Some(entry) = self.open(path.as_bytes(), OFlags::PATH)? {
                self.examine(&path, &entry.metadata()?, pass)?;
            }
        }
        Ok(())
    }

    /// It only saves time: [`Self::examine`] reads what has failed here, or has changed since.
    fn read_new_files(&mut self, found: &[(FilePath, Metadata)], spool: Option<&Spool>) {
        let (top, now) = (&self.top, clock::unix_ms());
        let is_new = |(path, file): &&(FilePath, Metadata)| {
            file.is_file()
                && file.nlink() == 1
                && Stamp::of(file).is_settled(now)
                && !self.inodes.contains_key(&key_of(file))
                && !self.mapped.contains(path)
        };
        let new: Vec<_> = found.iter().filter(is_new).collect();
        let blocks =
            |file, found: &Metadata| Contents::default().read(file, found, None, &Inode::default(), spool);
        let read = parallel::map(&new, |(path, listed)| {
            let file = disk::open(top, path.as_bytes(), OFlags::RDONLY).ok()??;
            Known::of_file(path, file, blocks).filter(|(_, known)| known.stamp == Some(Stamp::of(listed)))
        });
        self.inodes.extend(read.into_iter().flatten());
    }

    /// Reads an entry unless it is known. `None` if it is gone, or is not copied.
    fn examine(&mut self, path: &FilePath, listed: &Metadata, pass: Pass<'_>) -> io::Result<Option<Key>> {
        if self.skipped.contains_key(path) {
            return Ok(None);
        }
        if let Some(known) =
            self.inodes.get_mut(&key_of(listed)).filter(|known| known.stamp == Some(Stamp::of(listed)))
        {
            known.path.clone_from(path);
            return Ok(Some(key_of(listed)));
        }
        // Opening a pipe would wake its writer.
        let access = if listed.is_file() || listed.is_dir() { OFlags::RDONLY } else { OFlags::PATH };
        let Some(file) = self.open(path.as_bytes(), access)? else { return Ok(None) };
        let found = file.metadata()?;
        if found.file_type() != listed.file_type() {
            return Ok(None);
        }
        let is_reliable = Stamp::of(&found).is_settled(clock::unix_ms()) && !self.mapped.contains(path);
        let stamp = is_reliable.then(|| Stamp::of(&found));
        let Some(Described { mut inode, is_privileged }) = disk::describe(&file, &found)? else {
            self.skipped.insert(path.clone(), Omission::Device);
            return Ok(None);
        };
        let old = self.inodes.get(&key_of(&found)).map(|known| known.inode.clone());
        if inode.kind == Kind::File {
            let none = Inode::default();
            let old = old.as_deref().unwrap_or(&none);
            let begun = Instant::now();
            inode.blocks = self.contents.read(file, &found, stamp, old, pass.spool)?;
            let took = begun.elapsed();
            if self.slowest.as_ref().is_none_or(|(longest, _)| took > *longest) {
                self.slowest = Some((took, path.clone()));
            }
        }
        let inode = old.filter(|old| **old == inode).unwrap_or_else(|| {
            self.note_change(path.clone());
            inode.into()
        });
        self.inodes.insert(
            key_of(&found),
            Known {
                inode,
                stamp,
                path: path.clone(),
                is_privileged,
                has_hard_links: !found.is_dir() && found.nlink() > 1,
            },
        );
        Ok(Some(key_of(&found)))
    }

    /// A subvolume counts as a mount point: no link leads from one to another.
    fn open(&mut self, path: &[u8], flags: OFlags) -> io::Result<Option<File>> {
        match disk::open(&self.top, path, flags) {
            Ok(Some(entry))
                if flags == OFlags::DIRECTORY && entry.metadata()?.dev() != self.top.metadata()?.dev() => {}
            Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {}
            opened => return opened,
        }
        self.skipped.extend(FilePath::try_from(path.to_vec()).map(|path| (path, Omission::MountPoint)));
        Ok(None)
    }

    fn directory(&self, path: &[u8]) -> io::Result<Option<Inode>> {
        let Some(directory) = disk::open(&self.top, path, OFlags::DIRECTORY)? else { return Ok(None) };
        Ok(disk::describe(&directory, &directory.metadata()?)?.map(|described| described.inode))
    }

    fn note_change(&mut self, path: FilePath) {
        (self.changes, self.busy) = (self.changes + 1, Some(path));
    }
}

fn too_many() -> io::Error {
    io::Error::other(format!("it {}", Unusable::TooManyFiles))
}
