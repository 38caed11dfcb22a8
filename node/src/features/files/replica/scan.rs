//! Finds the changes of this server's copy. A scan looks at what the watcher has seen, or else at everything.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read as _};
use std::time::{Duration, Instant, UNIX_EPOCH};

use ring::digest::{Context, SHA256};
use stead_proto::features::files::brake::{Losses, is_lasting};
use stead_proto::features::files::{Content, Entry, FilePath, Merge, directories_above};
use stead_proto::limits::FILES_MAX;

use super::{Inner, Replica, read_chunk};
use crate::base::clock;
use crate::base::disk::{Stamp, explain};
use crate::features::files::SQLITE_MAGIC;
use crate::features::files::empty_directories::take_surplus;
use crate::features::files::index::Index;
use crate::features::files::layout::Removals;
use crate::features::files::messages::CHUNK_BYTES;
use crate::features::files::omissions::Omission;
use crate::features::files::tree::{Tree, Unusable, Walk, length, modified_unix_ms};
use crate::features::files::watcher::{Paths, Watcher, at_or_below, is_below};

/// A copy of a database that is in use would be torn, and replacing one would corrupt it.
const SQLITE_ENDINGS: [&[u8]; 3] = [b"-wal", b"-shm", b"-journal"];
/// A file that a new index finds, and that is older than this, counts as changed at its own time.
const OLD_AFTER_MS: u64 = 60_000;
/// No event tells of a write through a mapping that stays open, through a hard link from outside, or of a mount.
const SCAN_ALL_EVERY: Duration = Duration::from_secs(600);

/// The files that are gone, or have the stamp of an older one.
pub(super) type Lost = BTreeMap<FilePath, Option<Stamp>>;

/// How a scan treats a mass deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::features::files) enum Braking {
    Off,
    On,
    /// The last scan has held one.
    Holding,
}

#[derive(Debug, Default)]
pub(in crate::features::files) struct Scan {
    /// The first file that cannot be read.
    pub(in crate::features::files) failure: Option<String>,
    /// If it has looked at everything: the time that this takes even if nothing has changed.
    pub(in crate::features::files) cost: Option<Duration>,
    pub(in crate::features::files) is_held: bool,
    /// A link in the place of a directory, if that is why a change is held.
    pub(in crate::features::files) link: Option<FilePath>,
    /// Whether it has put off all deletions, because their number still grows.
    waits: bool,
}

/// What is at a path.
enum Found {
    Nothing,
    Database,
    File(Content, Option<Stamp>),
}

impl Replica {
    /// Brings the index up to date. The error completes a sentence that begins with the directory's path.
    pub(in crate::features::files) fn scan(&self, braking: Braking) -> Result<Scan, Unusable> {
        let (begun, watcher) = (Instant::now(), &mut *self.watcher());
        let scanned = Tree::open(&self.path, self.receiver.rules)
            .and_then(|tree| Ok((self.scan_tree(&tree, watcher, braking)?, tree)));
        // No event would tell that it can be read again.
        if !scanned.as_ref().is_ok_and(|(scan, _)| scan.failure.is_none()) {
            *watcher = Watcher::default();
        }
        let (scan, tree) = scanned.inspect_err(|_| self.inner_mut().scanned = None)?;
        self.note_scan(tree, &scan, begun);
        self.log_own_changes();
        Ok(scan)
    }

    fn note_scan(&self, tree: Tree, scan: &Scan, begun: Instant) {
        let inner = &mut *self.inner_mut();
        // The peers do not hear of a deletion before a second scan has found it.
        let complete_at = if scan.waits {
            inner.scanned.as_ref().map(|(_, at)| *at)
        } else if inner.lost.is_empty() || scan.is_held {
            None
        } else {
            inner.last_scan_at
        };
        inner.scanned = Some((tree.into(), complete_at.unwrap_or(begun)));
        inner.last_scan_at = Some(begun);
    }

    /// So that they are recognized after a crash. Of very many, only the first are logged: the index is stored soon.
    fn log_own_changes(&self) {
        let end = self.end().sequence;
        let since = std::mem::replace(&mut self.inner_mut().logged_until, end);
        let (changes, _) = self.inner().index.changes(since);
        let own = changes.iter().filter(|(_, entry)| entry.author() == Some(self.me));
        let mut logged = self.arrivals().log(own.map(|(path, entry)| (path, entry)));
        if self.inner().layout.has_own_news {
            logged = logged.and(self.store_layout());
        }
        if let Err(error) = logged {
            tracing::debug!(%error, "cannot log this server's changes");
        }
    }

    /// Whether the next scan has to look at everything.
    pub(in crate::features::files) fn is_unwatched(&self) -> bool {
        self.watcher().is_blind()
    }

    /// Between two scans: takes note of the files that were just written, and returns whether there were any. Losses wait for a scan,
    /// because many small steps would get a mass deletion past the brake.
    pub(in crate::features::files) fn glance(&self) -> bool {
        let watcher = &mut *self.watcher();
        let (finished, sequence) = (watcher.take_finished(), self.inner().index.sequence);
        let Some(tree) = self.tree().ok().filter(|_| !finished.is_empty()) else { return false };
        let walk = tree.walk(Some(&finished), watcher);
        self.glance_at_layout(&tree, &walk);
        let files = walk.files;
        let added = self.unknown(&files);
        if self.inner().files + added <= FILES_MAX {
            self.inner_mut().files += added;
            let changed = self.changed(&files);
            self.examine(&tree, changed, &mut Lost::new());
            self.log_own_changes();
        }
        self.inner().index.sequence != sequence
    }

    fn scan_tree(&self, tree: &Tree, watcher: &mut Watcher, braking: Braking) -> Result<Scan, Unusable> {
        let begun = Instant::now();
        let (paths, walk) = match self.walk_changes(tree, watcher) {
            Some((paths, walk)) => (Some(paths), walk),
            None => (None, self.walk_all(tree, watcher)?),
        };
        self.recognize_arrivals(tree);
        self.doubt_modes(&walk.of_other_users);
        let (doubtful, mut lost) = self.doubtful(paths.as_ref(), &walk.files, braking);
        let cost = paths.is_none().then(|| begun.elapsed());
        self.note_other_entries(tree, paths.as_ref(), &walk);
        let mut failure = walk.failure.clone().or(self.examine(tree, doubtful, &mut lost));
        let link = if braking == Braking::Off { None } else { self.link_above(&lost) };
        let losses =
            if link.is_some() { Losses::Hold } else { self.judge(&lost, braking, tree.marked_unix_ms()) };
        let removals = match (braking, losses) {
            (Braking::Off, _) => Removals::All,
            (Braking::On | Braking::Holding, Losses::PassOn) => Removals::Confirmed,
            (Braking::On | Braking::Holding, Losses::Wait | Losses::Hold) => Removals::Wait,
        };
        let of_layout = self.scan_layout(tree, paths.as_ref(), &walk, watcher.take_retimed(), removals);
        failure = failure.or(of_layout);
        let is_changed = paths.is_some_and(|paths| !paths.is_empty());
        if losses == Losses::PassOn {
            let is_confirmed =
                |path: &FilePath| braking == Braking::Off || self.inner().lost.contains_key(path);
            for (path, _) in Vec::from_iter(lost.extract_if(.., |path, _| is_confirmed(path))) {
                if let Err(error) = self.refresh(tree, &path) {
                    failure = failure.or(Some(format!("{path}: {}", explain(&error))));
                }
            }
        }
        let inner = &mut *self.inner_mut();
        if is_changed {
            inner.files = inner.index.contents().count();
        }
        inner.lost = lost;
        if inner.layout.has_begun {
            inner.empty.paths.clear();
        } else if is_changed || cost.is_some() {
            list_empty_directories(inner);
        }
        Ok(Scan { failure, cost, is_held: losses == Losses::Hold, link, waits: losses == Losses::Wait })
    }

    /// After a crash, the index lacks the peers' changes that were taken last.
    fn recognize_arrivals(&self, tree: &Tree) {
        let interrupted = std::mem::take(&mut self.inner_mut().interrupted);
        for (path, entries) in interrupted {
            if entries.iter().any(|entry| entry.author() != Some(self.me)) {
                self.inner_mut().layout.prepare_for(&path);
            }
            let found = match self.look(tree, &path) {
                Ok(Found::File(content, _)) => Some(content),
                Ok(Found::Nothing) => None,
                Ok(Found::Database) | Err(_) => continue,
            };
            for entry in
                entries.iter().filter(|entry| self.arriving(entry) == found || entry.content == found)
            {
                let own = self.known(&path).map(|known| known.entry);
                match entry.merge(own.as_ref(), clock::unix_ms()) {
                    Merge::Note(next) | Merge::Take(next) | Merge::TakeBeside(next) => {
                        self.inner_mut().index.put(&path, next, None);
                    }
                    Merge::Ignore | Merge::Repeat => {}
                }
            }
        }
    }

    /// The mode to send also depends on the directory, so it can change while the file's stamp stays.
    fn doubt_modes(&self, files: &[(FilePath, u16)]) {
        let index = &mut self.inner_mut().index;
        for (path, mode) in files {
            if let Some(known) = index.files.get_mut(path)
                && known.entry.content.is_some_and(|content| mode & !content.mode != 0)
            {
                known.stamp = None;
            }
        }
    }

    /// Takes note of the directories, and of what is not copied. `walk` has all at `paths`, or all there is.
    fn note_other_entries(&self, tree: &Tree, paths: Option<&Paths>, walk: &Walk) {
        let is_unseen =
            |path: &[u8]| paths.is_some_and(|paths| !paths.contains(path) && !is_below(paths, path));
        let mut skipped = walk.skipped.clone();
        let programs =
            walk.executable.iter().filter(|path| !self.receiver.rules.executable && is_program(tree, path));
        skipped.extend(programs.map(|path| (path.as_bytes().into(), Omission::ExecuteBit)));
        let inner = &mut *self.inner_mut();
        inner.skipped.retain(|path, _| is_unseen(path));
        inner.skipped.extend(skipped);
        if paths.is_none_or(|paths| !paths.is_empty()) {
            inner.directories.retain(|path| is_unseen(path.as_bytes()));
            inner.directories.extend(walk.subdirectories.iter().cloned());
        }
    }

    /// `None` unless it is enough to look at the changed and the lost paths.
    fn walk_changes(&self, tree: &Tree, watcher: &mut Watcher) -> Option<(Paths, Walk)> {
        let is_same =
            self.tree().is_ok_and(|last| last.is_same(tree)) && tree.marker() == Some(self.inner().index.id);
        let is_recent = self.inner().all_scanned_at.is_some_and(|at| at.elapsed() < SCAN_ALL_EVERY);
        let mut paths = watcher.take_changed().filter(|_| is_same && is_recent)?;
        paths.extend(self.inner().lost.keys().cloned());
        let mut walk = tree.walk(Some(&paths), watcher);
        let other_names = self.other_names(&paths, &walk);
        if !other_names.is_empty() {
            paths.extend(other_names);
            walk = tree.walk(Some(&paths), watcher);
        }
        let added = self.unknown(&walk.files);
        let inner = self.inner();
        (inner.files + added <= FILES_MAX && inner.skipped.len() < FILES_MAX).then_some((paths, walk))
    }

    /// An event names only the hard link by which a file was changed. This returns the files that may be the same one.
    fn other_names(&self, changed: &Paths, walk: &Walk) -> Paths {
        if changed.is_empty() {
            return Paths::new();
        }
        let files = &self.inner().index.files;
        // The name that was used may be gone by now.
        let earlier =
            changed.iter().flat_map(|top| at_or_below(files, top)).filter_map(|(_, known)| known.stamp);
        let inodes = BTreeSet::from_iter(earlier.map(Stamp::inode).chain(walk.linked_inodes.iter().copied()));
        let mut names = Paths::new();
        for (path, known) in files {
            let may_be_same = known.stamp.is_none_or(|stamp| inodes.contains(&stamp.inode()));
            if known.entry.content.is_some()
                && may_be_same
                && !changed.contains(path)
                && !is_below(changed, path.as_bytes())
            {
                names.insert(path.clone());
            }
        }
        names
    }

    fn walk_all(&self, tree: &Tree, watcher: &mut Watcher) -> Result<Walk, Unusable> {
        *watcher = Watcher::with_times_apart();
        let walk = tree.walk(None, watcher);
        if walk.files.len() > FILES_MAX {
            return Err(Unusable::TooManyFiles);
        }
        // This is a new directory, or one that was emptied as a whole.
        if tree.marker() != Some(self.inner().index.id) {
            let (index, run) = (
                Index { id: crate::base::random::number(), ..Index::default() },
                crate::base::random::number(),
            );
            self.receiver
                .begin_filling()
                .and_then(|()| tree.mark(index.id))
                .map_err(Unusable::after_write)?;
            *self.inner_mut() = Inner { index, run, ..Inner::default() };
        }
        let inner = &mut *self.inner_mut();
        (inner.files, inner.all_scanned_at) = (walk.files.len(), Some(Instant::now()));
        Ok(walk)
    }

    /// How many of these files the index lacks.
    fn unknown(&self, files: &[(FilePath, Stamp)]) -> usize {
        let index = &self.inner().index;
        files.iter().filter(|(path, _)| index.hash_of(path).is_none()).count()
    }

    /// Those that have another stamp in the index.
    fn changed(&self, files: &[(FilePath, Stamp)]) -> Vec<FilePath> {
        let known = &self.inner().index.files;
        let changed = files
            .iter()
            .filter(|(path, stamp)| known.get(path).is_none_or(|known| known.stamp != Some(*stamp)));
        changed.map(|(path, _)| path.clone()).collect()
    }

    /// The files that may have changed, and those that are as lost as at the last scan. `files` are all at `paths`, or all there are.
    fn doubtful(
        &self,
        paths: Option<&Paths>,
        files: &[(FilePath, Stamp)],
        braking: Braking,
    ) -> (Vec<FilePath>, Lost) {
        let changed = self.changed(files);
        let Inner { index, lost, .. } = &*self.inner();
        let listed = BTreeMap::from_iter(files.iter().map(|(path, stamp)| (path, *stamp)));
        let mut still_lost = lost.clone();
        still_lost.retain(|path, stamp| braking == Braking::Holding && *stamp == listed.get(path).copied());
        let tops =
            paths.into_iter().flat_map(|paths| paths.iter().filter(|top| !is_below(paths, top.as_bytes())));
        let everything = paths.is_none().then_some(&index.files).into_iter().flatten();
        let missing = everything
            .chain(tops.flat_map(|top| at_or_below(&index.files, top)))
            .filter(|(path, known)| known.entry.content.is_some() && !listed.contains_key(path));
        let all = missing.map(|(path, _)| path.clone()).chain(changed);
        (all.filter(|path| !still_lost.contains_key(path)).collect(), still_lost)
    }

    /// Records what is new at these paths, and adds what is lost to `lost`. Returns the first failure.
    fn examine(&self, tree: &Tree, paths: Vec<FilePath>, lost: &mut Lost) -> Option<String> {
        let examined = tree.as_owner(|| Ok(self.examine_as_owner(tree, paths, lost)));
        examined.unwrap_or_else(|error| Some(explain(&error)))
    }

    fn examine_as_owner(&self, tree: &Tree, paths: Vec<FilePath>, lost: &mut Lost) -> Option<String> {
        let (is_new, mut failure) = (self.inner().index.files.is_empty(), None);
        let is_first_scan = self.inner().last_scan_at.is_none() && !is_new;
        for path in paths {
            let before = self.known(&path).and_then(|known| known.entry.content);
            match self.look(tree, &path) {
                Ok(Found::Database) => {
                    self.inner_mut().skipped.insert(path.as_bytes().into(), Omission::Database);
                }
                Ok(Found::Nothing) if before.is_some() => drop(lost.insert(path, None)),
                Ok(Found::File(now, stamp)) if before.is_some_and(|before| is_reverted(&before, &now)) => {
                    lost.insert(path, stamp);
                }
                // Otherwise the files of an old image would win every conflict.
                Ok(Found::File(now, stamp))
                    if is_new && now.modified_unix_ms.saturating_add(OLD_AFTER_MS) < clock::unix_ms() =>
                {
                    self.record(&path, Some(now), stamp, now.modified_unix_ms);
                }
                // What was written just before a power cut must not win against all that the next holder has written since.
                Ok(Found::File(now, Some(stamp))) if is_first_scan => {
                    self.record(&path, Some(now), Some(stamp), stamp.changed_unix_ms().min(clock::unix_ms()));
                }
                Ok(Found::File(now, stamp)) => self.record(&path, Some(now), stamp, clock::unix_ms()),
                Ok(Found::Nothing) => {}
                Err(error) => failure = failure.or(Some(format!("{path}: {}", explain(&error)))),
            }
        }
        failure
    }

    /// The application may still have lost files by a link, so the peers must keep them, however few they are.
    fn link_above(&self, lost: &Lost) -> Option<FilePath> {
        let Inner { index, skipped, .. } = &*self.inner();
        let mut present = None;
        for path in lost.keys() {
            let Some(link) =
                directories_above(path.as_bytes()).find(|above| skipped.get(*above) == Some(&Omission::Link))
            else {
                continue;
            };
            let present = present.get_or_insert_with(|| present_hashes(index, lost));
            if index.hash_of(path).is_some_and(|hash| !present.contains(&hash)) {
                return FilePath::try_from(link.to_vec()).ok();
            }
        }
        None
    }

    /// A file that was moved is not lost, and one that has only just come may be a task of a queue.
    fn judge(&self, lost: &Lost, braking: Braking, shared_unix_ms: u64) -> Losses {
        let (now, inner) = (clock::unix_ms(), &mut *self.inner_mut());
        if braking == Braking::Off || lost.is_empty() {
            return inner.turnover.judge(Losses::PassOn, false, now);
        }
        let all = Vec::from_iter(inner.index.contents());
        let present = present_hashes(&inner.index, lost);
        // With whether there are more than at the last scan.
        let judge = |files: &[(&FilePath, &Content)]| {
            let count = |paths: &Lost| {
                files
                    .iter()
                    .filter(|(path, it)| paths.contains_key(*path) && !present.contains(&it.hash))
                    .count()
            };
            let [lost, lost_before, files] = [count(lost), count(&inner.lost), files.len()]
                .map(|number| number.try_into().unwrap_or(u64::MAX));
            (Losses::judge(lost, lost_before, files, braking == Braking::Holding), lost > lost_before)
        };
        let mut lasting = all.clone();
        lasting.retain(|(_, content)| is_lasting(content.modified_unix_ms, shared_unix_ms, now));
        match (judge(&lasting), judge(&all)) {
            ((Losses::PassOn, _), (losses, has_grown)) => inner.turnover.judge(losses, has_grown, now),
            ((losses, _), _) => losses,
        }
    }

    /// Brings one entry up to date. Returns `false` for a file that must be left alone.
    pub(super) fn refresh(&self, tree: &Tree, path: &FilePath) -> io::Result<bool> {
        match self.look(tree, path)? {
            Found::Database => return Ok(false),
            Found::Nothing => self.record(path, None, None, clock::unix_ms()),
            Found::File(content, stamp) => self.record(path, Some(content), stamp, clock::unix_ms()),
        }
        Ok(true)
    }

    fn record(&self, path: &FilePath, content: Option<Content>, stamp: Option<Stamp>, unix_ms: u64) {
        let Inner { index, lost, installed, .. } = &mut *self.inner_mut();
        lost.remove(path);
        if stamp.is_some() || content.is_none() {
            installed.remove(path);
        }
        let before = index.files.get(path).map(|known| &known.entry);
        let content = match (content, before.and_then(|entry| entry.content)) {
            (Some(now), Some(sent)) if now.hash == sent.hash => Some(self.as_sent(now, sent)),
            _ => content,
        };
        match Entry::changed(before, content, self.me, unix_ms) {
            Some(entry) => index.put(path, entry, stamp),
            None => index.files.get_mut(path).into_iter().for_each(|known| known.stamp = stamp),
        }
    }

    /// What a file has lost on its arrival is no change: bits of its mode, and on some file systems the fraction of a second.
    fn as_sent(&self, mut now: Content, sent: Content) -> Content {
        if now.mode == self.receiver.rules.mode(sent.mode) {
            now.mode = sent.mode;
        }
        if now.modified_unix_ms == sent.modified_unix_ms / 1_000 * 1_000 {
            now.modified_unix_ms = sent.modified_unix_ms;
        }
        now
    }

    fn look(&self, tree: &Tree, path: &FilePath) -> io::Result<Found> {
        if may_belong_to_database(path) && has_database(tree, path)? {
            return Ok(Found::Database);
        }
        let Some(mut file) = tree.read(path)? else { return Ok(Found::Nothing) };
        let found = file.metadata()?;
        let stamp = Some(Stamp::of(&found)).filter(|stamp| stamp.is_settled(clock::unix_ms()));
        // A write right after its arrival may leave the stamp as it is, but not the time that it came with.
        let is_as_installed = |content: &Content| {
            self.inner().installed.get(path) == Some(&Stamp::of(&found))
                && found.modified().ok()
                    == UNIX_EPOCH.checked_add(Duration::from_millis(content.modified_unix_ms))
        };
        if let Some(known) = self.known(path)
            && let Some(content) = known.entry.content
            && ((stamp.is_some() && known.stamp == stamp) || is_as_installed(&content))
        {
            return Ok(Found::File(content, stamp));
        }
        if is_database(&mut file)? {
            return Ok(Found::Database);
        }
        // A file that changes meanwhile has another stamp at the next scan, and no peer gets this content.
        let (mut hash, mut bytes) = (Context::new(&SHA256), 0);
        while bytes < found.len()
            && let chunk = read_chunk(&file, bytes, CHUNK_BYTES)?
            && !chunk.is_empty()
        {
            hash.update(&chunk);
            bytes += length(&chunk);
        }
        let modified_unix_ms = modified_unix_ms(&found);
        let mode = tree.mode_to_send(&found);
        let hash = hash.finish().as_ref().try_into().map_err(io::Error::other)?;
        Ok(Found::File(Content { hash, bytes, mode, modified_unix_ms }, stamp))
    }
}

fn list_empty_directories(Inner { index, directories, empty, lost, skipped, .. }: &mut Inner) {
    let has_file = |path| at_or_below(&index.files, path).any(|(_, known)| known.entry.content.is_some());
    let mut paths: Paths = directories.iter().filter(|path| !has_file(*path)).cloned().collect();
    // They may have gone in a mistake that is held.
    if !lost.is_empty() {
        paths.extend(empty.paths.iter().cloned());
    }
    skipped.retain(|_, why| *why != Omission::EmptyDirectory);
    skipped.extend(
        take_surplus(&mut paths).iter().map(|path| (path.as_bytes().into(), Omission::EmptyDirectory)),
    );
    if paths != empty.paths {
        (empty.edition, empty.paths) = (crate::base::random::number(), paths);
        // A planned move then waits for the list.
        index.sequence += 1;
    }
    empty.index = index.id;
}

/// Many pictures have an execute bit too, and do not need it.
fn is_program(tree: &Tree, path: &FilePath) -> bool {
    let start = tree.read(path).ok().flatten().and_then(|file| read_chunk(&file, 0, 4).ok());
    start.is_some_and(|start| start.starts_with(b"#!") || start == b"\x7fELF")
}

fn present_hashes(index: &Index, lost: &Lost) -> BTreeSet<[u8; 32]> {
    index.contents().filter(|(path, _)| !lost.contains_key(*path)).map(|(_, content)| content.hash).collect()
}

/// As after the restore of an old image or backup.
fn is_reverted(before: &Content, now: &Content) -> bool {
    now.hash != before.hash && now.modified_unix_ms < before.modified_unix_ms
}

pub(super) fn may_belong_to_database(path: &FilePath) -> bool {
    SQLITE_ENDINGS.iter().any(|ending| path.as_bytes().ends_with(ending))
}

pub(super) fn is_part_of(path: &[u8], database: &str) -> bool {
    path.strip_prefix(database.as_bytes())
        .is_some_and(|ending| ending.is_empty() || SQLITE_ENDINGS.contains(&ending))
}

/// Whether the name without its ending is that of a database.
fn has_database(tree: &Tree, path: &FilePath) -> io::Result<bool> {
    let name = path.as_bytes().rsplitn(2, |byte| *byte == b'-').last().unwrap_or_default();
    let Ok(database) = FilePath::try_from(name.to_vec()) else { return Ok(false) };
    tree.read(&database)?.map_or(Ok(false), |mut file| is_database(&mut file))
}

fn is_database(file: &mut File) -> io::Result<bool> {
    let mut start = Vec::new();
    file.take(length(SQLITE_MAGIC)).read_to_end(&mut start).map(|_| start == SQLITE_MAGIC)
}
