//! This server's copy of a directory: finds its changes, tells peers of them, and takes theirs.
//!
//! **Invariant.** A file is replaced or deleted only right after it was compared with the index, and only once its
//! old content is in the trash or beside it. One thread changes a replica; any may read it.

mod arrivals;
mod scan;
mod shapes;

use std::collections::BTreeMap;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Instant;

use stead_proto::features::files::brake::Turnover;
use stead_proto::features::files::spec::Intake;
use stead_proto::features::files::undo::{Deed, Undo};
use stead_proto::features::files::{Content, Entry, FilePath, FilesSeen, Merge, directories_above};
use stead_proto::id::NodeId;
use stead_proto::limits::FILES_MAX;

use super::batch::Batch;
use super::index::{Index, Known};
use super::intake::Receiver;
use super::layout::Layout;
use super::messages::{Answer, CHUNK_BYTES, Cursor, EmptyDirectories, FILES_PER_READ_MAX, Question, Taken};
use super::omissions::{self, Omission};
use super::trash::{Trash, make_directory};
use super::tree::{Staged, Tree, Unusable, length};
use super::watcher::{Paths, Watcher};
use crate::base::clock;
use crate::base::disk::{Stamp, ensure_room};
use arrivals::Arrivals;
pub(super) use scan::{Braking, Scan};
use scan::{Lost, is_part_of, may_belong_to_database};
pub(super) use shapes::Failure;

pub(super) struct Replica {
    me: NodeId,
    path: PathBuf,
    /// For the index and the trash.
    home: PathBuf,
    pub(super) receiver: Receiver,
    inner: RwLock<Inner>,
    watcher: Mutex<Watcher>,
    arrivals: Mutex<Arrivals>,
    /// Whether all servers know directories and links with versions.
    copies_layout: AtomicBool,
    /// Whether a peer has said that it has new changes.
    is_hurried: AtomicBool,
    /// Whether the others get the times of this server's directories.
    pub(super) is_holder: AtomicBool,
}

/// How far this server has come with one peer's changes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Progress {
    pub(super) taken: Cursor,
    /// Whether it cannot store a later one.
    pub(super) has_failed: bool,
}

#[derive(Default)]
struct Inner {
    index: Index,
    /// How many files the last scan has found, and peers have added since.
    files: usize,
    /// Random. Sequences of another run mean nothing.
    run: u64,
    /// The directory, and the time up to which the index has all its changes. `None` while it is not usable.
    scanned: Option<(Arc<Tree>, Instant)>,
    last_scan_at: Option<Instant>,
    /// The own changes up to this sequence are in the log of arrivals, or in the stored index.
    logged_until: u64,
    layout: Layout,
    /// At the last scan.
    was_holder: bool,
    /// What an earlier agent had begun to take, until the first scan.
    interrupted: arrivals::Entries,
    /// The files that are gone or were replaced by older ones, and that the index still has as they were.
    lost: Lost,
    /// When a scan last looked at everything.
    all_scanned_at: Option<Instant>,
    /// The paths that are not copied.
    skipped: BTreeMap<Vec<u8>, Omission>,
    directories: Paths,
    empty: EmptyDirectories,
    /// The stamps with which files have arrived, until a scan has confirmed them.
    installed: BTreeMap<FilePath, Stamp>,
    /// The index has files of a batch whose names a power cut could undo.
    is_unsynced: bool,
    progress: Vec<Progress>,
    turnover: Turnover,
}

/// What has become of a peer's entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Merged {
    Done,
    /// Either side has changed the file meanwhile.
    TryAgain,
}

/// A peer's `entry` that replaces or deletes a file, and the `next` one in the index.
struct Change<'a> {
    from: NodeId,
    path: &'a FilePath,
    entry: &'a Entry,
    merge: &'a Merge,
    next: &'a Entry,
}

impl Replica {
    pub(super) fn open(me: NodeId, path: &Path, home: PathBuf, intake: Intake) -> Self {
        let mut index = Index::load(&home.join("index")).unwrap_or_default();
        let layout = shapes::load(&home, index.id);
        index.sequence = index.sequence.max(layout.last_sequence());
        let arrivals = Arrivals::new(&home);
        let run = crate::base::random::number();
        let logged_until = index.sequence;
        let inner =
            Inner { index, run, layout, logged_until, interrupted: arrivals.read(), ..Inner::default() };
        Self {
            me,
            path: path.into(),
            receiver: Receiver::new(intake, &home),
            home,
            copies_layout: inner.layout.has_begun.into(),
            inner: inner.into(),
            watcher: Mutex::default(),
            arrivals: arrivals.into(),
            is_hurried: AtomicBool::new(false),
            is_holder: AtomicBool::new(false),
        }
    }

    pub(super) fn with_index<T>(&self, read: impl FnOnce(&Index) -> T) -> T {
        read(&self.inner().index)
    }

    /// A report with nothing but what is not copied. `databases` have sections of their own.
    pub(super) fn omissions(&self, acknowledged: &[String], databases: &[&str]) -> FilesSeen {
        let Inner { skipped, layout, .. } = &*self.inner();
        let is_copied = |path: &[u8]| {
            layout.has_link(path) || databases.iter().any(|database| is_part_of(path, database))
        };
        let others = skipped.iter().filter(|(path, _)| !is_copied(path));
        omissions::seen(acknowledged, others.map(|(path, why)| (path.as_slice(), *why)))
    }

    /// This server's chunk of a file, unless it is the last.
    pub(super) fn full_chunk(&self, path: &FilePath, offset: u64) -> Option<Vec<u8>> {
        self.known(path)?
            .entry
            .content
            .filter(|content| content.bytes >= offset.saturating_add(CHUNK_BYTES))?;
        read_chunk(&self.tree().ok()?.read(path).ok()??, offset, CHUNK_BYTES).ok()
    }

    /// Also forgets old deletions, and empties the trash of old files.
    pub(super) fn store(&self) -> io::Result<()> {
        let now = clock::unix_ms();
        self.inner_mut().index.files.retain(|_, known| !known.entry.is_expired(now));
        make_directory(&self.home)?;
        self.trash().expire(now);
        // Otherwise a file that a power cut takes would count as deleted, on all servers.
        self.sync()?;
        self.store_layout()?;
        self.inner().index.store(&self.home.join("index"))?;
        if self.inner().interrupted.is_empty() {
            self.arrivals().clear()?;
        }
        Ok(())
    }

    /// Comes before these changes of a peer are taken, so that they are recognized after a crash.
    pub(super) fn announce<'a>(
        &self,
        changes: impl Iterator<Item = (&'a FilePath, &'a Entry)>,
    ) -> io::Result<()> {
        if self.arrivals().is_full() {
            self.store()?;
        }
        let now = clock::unix_ms();
        let changes_disk = |(path, entry): &(&FilePath, &Entry)| {
            let own = self.known(path).map(|known| known.entry);
            entry.is_plausible(now)
                && matches!(entry.merge(own.as_ref(), now), Merge::Take(_) | Merge::TakeBeside(_))
        };
        self.arrivals().log(changes.filter(changes_disk))
    }

    /// Deletes old files of the trash if its disk is getting full.
    pub(super) fn give_way(&self) {
        self.trash().give_way();
    }

    /// The next scan looks at everything.
    pub(super) fn doubt_watcher(&self) {
        self.inner_mut().all_scanned_at = None;
    }

    /// Afterwards, all that was taken is on the disk.
    pub(super) fn sync(&self) -> io::Result<()> {
        if self.inner().is_unsynced {
            self.tree()?.sync()?;
            self.inner_mut().is_unsynced = false;
        }
        Ok(())
    }

    /// The directory, if the last scan could use it.
    pub(super) fn tree(&self) -> io::Result<Arc<Tree>> {
        Ok(self.inner().scanned.clone().ok_or(io::ErrorKind::NotFound)?.0)
    }

    /// Changes whenever the peers' changes have to be taken again from the start.
    pub(super) fn run(&self) -> u64 {
        self.inner().run
    }

    /// After this server's last change.
    pub(super) fn end(&self) -> Cursor {
        let inner = self.inner();
        Cursor { run: inner.run, sequence: inner.index.sequence }
    }

    pub(super) fn set_progress(&self, progress: Vec<Progress>) {
        self.inner_mut().progress = progress;
    }

    /// Whether a peer has had new changes since the last call.
    pub(super) fn take_hurry(&self) -> bool {
        self.is_hurried.swap(false, Ordering::Relaxed)
    }

    pub(super) fn answer(&self, question: &Question) -> Answer {
        let inner = self.inner();
        let Some((tree, at)) = inner.scanned.clone() else { return Answer::Unready };
        match question {
            Question::Changes(cursor) => {
                let (entries, sequence) =
                    inner.index.changes(if cursor.run == inner.run { cursor.sequence } else { 0 });
                let age_ms = u32::try_from(at.elapsed().as_millis()).unwrap_or(u32::MAX);
                let complete_ms_ago = (sequence == inner.index.sequence).then_some(age_ms);
                Answer::Changes { entries, next: Cursor { run: inner.run, sequence }, complete_ms_ago }
            }
            Question::Read { path, offset } => {
                drop(inner);
                Answer::Data(self.read_for_peer(&tree, path, *offset, CHUNK_BYTES))
            }
            Question::ReadUnless { path, offset, hash } => {
                drop(inner);
                let data = self.read_for_peer(&tree, path, *offset, CHUNK_BYTES);
                if blake3::hash(&data) == *hash { Answer::Same } else { Answer::Data(data) }
            }
            Question::EmptyDirectories { unless } => {
                let is_news = self.is_holder.load(Ordering::Relaxed) && *unless != Some(inner.empty.edition);
                if is_news { Answer::EmptyDirectories(inner.empty.clone()) } else { Answer::Same }
            }
            Question::Layout(cursor) => self.answer_about_layout(&inner, *cursor),
            Question::ReadMany(files) => {
                drop(inner);
                let mut left_bytes = CHUNK_BYTES;
                let read = |(path, bytes): &(FilePath, u64)| {
                    let data = self.read_for_peer(&tree, path, 0, left_bytes.min(*bytes));
                    left_bytes -= length(&data);
                    data.into()
                };
                let all = tree.as_owner(|| Ok(files.iter().take(FILES_PER_READ_MAX).map(read).collect()));
                all.map_or(Answer::Unready, Answer::Files)
            }
            Question::Hurry => {
                self.is_hurried.store(true, Ordering::Relaxed);
                Answer::Data(Vec::new())
            }
            Question::HasTaken(end) => {
                self.is_hurried.store(true, Ordering::Relaxed);
                Answer::Taken(match inner.progress.iter().find(|progress| progress.taken.run == end.run) {
                    Some(progress) if progress.taken.sequence >= end.sequence => Taken::All,
                    Some(progress) if progress.has_failed => Taken::Fails,
                    Some(_) | None => Taken::NotYet,
                })
            }
            Question::Version
            | Question::Snapshot
            | Question::Blocks { .. }
            | Question::Pages { .. }
            | Question::Listing(_)
            | Question::ListingFrom(_)
            | Question::Pieces { .. }
            | Question::Ranges(_)
            | Question::BlocksAt(_) => Answer::Unready,
        }
    }

    /// What [`Self::take`] would fetch for a peer's entry, as far as the index knows.
    pub(super) fn lacks(&self, path: &FilePath, entry: &Entry) -> Option<Content> {
        let (now, own) = (clock::unix_ms(), self.known(path).map(|known| known.entry));
        match entry.merge(own.as_ref(), now) {
            Merge::Take(next) if is_touch(own.as_ref(), &next) => None,
            Merge::Take(next) | Merge::TakeBeside(next) => {
                self.arriving(&next).filter(|_| entry.is_plausible(now))
            }
            Merge::Ignore | Merge::Repeat | Merge::Note(_) => None,
        }
    }

    /// Merges a peer's entry. Unless `batch` has its file, `read` fetches that from an offset.
    pub(super) fn take(
        &self,
        from: NodeId,
        path: &FilePath,
        entry: &Entry,
        batch: &mut Batch,
        read: impl FnMut(u64) -> io::Result<Vec<u8>>,
    ) -> io::Result<Merged> {
        let tree = self.tree()?;
        if !entry.is_plausible(clock::unix_ms()) {
            return Err(io::Error::other("its version is from the future. Check the servers' clocks"));
        }
        if let Some(own) = self.known(path) {
            // A look at the file would pass on a deletion that no scan has judged.
            if entry.merge(Some(&own.entry), clock::unix_ms()) == Merge::Ignore {
                return Ok(Merged::Done);
            }
        } else {
            // Invented deletions must not leave no room for names.
            if self.inner().index.files.len() >= 2 * FILES_MAX {
                self.inner_mut().index.forget_deletions(FILES_MAX / 2);
            }
            if self.take_new(from, path, entry, batch)? {
                return Ok(Merged::Done);
            }
        }
        let merge = self.look_and_merge(&tree, path, entry)?;
        match (&merge, self.known(path)) {
            (Merge::Ignore, _) | (Merge::Repeat, None) => {}
            (Merge::Repeat, Some(known)) => self.inner_mut().index.put(path, known.entry, known.stamp),
            (Merge::Note(next), known) => {
                self.inner_mut().index.put(path, next.clone(), known.and_then(|known| known.stamp));
            }
            (Merge::Take(next) | Merge::TakeBeside(next), known) => {
                let own = known.map(|known| known.entry);
                if is_touch(own.as_ref(), next) && self.touch(&tree, path, next)? {
                    return Ok(Merged::Done);
                }
                return self.replace(&tree, &Change { from, path, entry, merge: &merge, next }, batch, read);
            }
        }
        Ok(Merged::Done)
    }

    /// What to do with a peer's entry, by the file as it is now. A SQLite database is never touched.
    fn look_and_merge(&self, tree: &Tree, path: &FilePath, entry: &Entry) -> io::Result<Merge> {
        let is_database = !self.refresh(tree, path)?;
        if is_database {
            return Ok(Merge::Ignore);
        }
        let own = self.known(path).map(|known| known.entry);
        Ok(entry.merge(own.as_ref(), clock::unix_ms()))
    }

    /// Gives a file the time of a peer's. Nothing travels, and nothing goes to the trash. Returns `false` if it must be replaced instead.
    fn touch(&self, tree: &Tree, path: &FilePath, next: &Entry) -> io::Result<bool> {
        let Some(content) = next.content else { return Ok(false) };
        if !tree.set_time_of_file(path, content.modified_unix_ms)? {
            return Ok(false);
        }
        // Without a stamp, the next scan reads the file: the application may have written to it just now.
        let inner = &mut *self.inner_mut();
        inner.installed.remove(path);
        inner.index.put(path, next.clone(), None);
        Ok(true)
    }

    /// Replaces or deletes a file. The old one is in the trash before it is touched.
    fn replace(
        &self,
        tree: &Tree,
        &Change { from, path, entry, merge, next }: &Change<'_>,
        batch: &mut Batch,
        read: impl FnMut(u64) -> io::Result<Vec<u8>>,
    ) -> io::Result<Merged> {
        let old = self.known(path).and_then(|known| known.entry.content);
        // The next scan would fail, and with it all copying.
        if old.is_none() && self.inner().files >= FILES_MAX {
            return Err(io::Error::other(format!("the directory {}", Unusable::TooManyFiles)));
        }
        let admitted = self.receiver.admit(from, &self.path, path, [old, next.content])?;
        let mut new_file = None;
        if let Some(content) = self.arriving(next) {
            new_file = batch.take(path, &content);
            if new_file.is_none() {
                new_file = fetch(tree, &content, read)?;
            }
            if new_file.is_none() {
                return Ok(Merged::TryAgain);
            }
        }
        if let Some(old_file) = tree.read(path)? {
            self.receiver.keep(&admitted, old_file)?;
        }
        // The application may have written to the file during the fetch.
        if self.look_and_merge(tree, path, entry)? != *merge {
            return Ok(Merged::TryAgain);
        }
        let conflict_path = match (merge, old) {
            (Merge::TakeBeside(_), Some(loser)) => path.for_conflict(loser.hash),
            _ => None,
        };
        self.inner_mut().layout.prepare_for(path);
        if conflict_path.is_some() || new_file.is_none() {
            tree.remove(path, conflict_path.as_ref())?;
        }
        if let Some(staged) = new_file {
            self.inner_mut().is_unsynced |= staged.is_in_batch();
            if let Some(stamp) = tree.install(&staged, path)? {
                self.inner_mut().installed.insert(path.clone(), stamp);
            }
        }
        if old.is_none() || conflict_path.is_some() {
            self.inner_mut().files += 1;
        }
        self.inner_mut().index.put(path, next.clone(), None);
        self.receiver.record(admitted)?;
        Ok(Merged::Done)
    }

    /// The short way for a file of a batch that the index lacks. The kernel checks that nothing is replaced. Returns whether it has worked.
    fn take_new(&self, from: NodeId, path: &FilePath, entry: &Entry, batch: &Batch) -> io::Result<bool> {
        let Merge::Take(next) = entry.merge(None, clock::unix_ms()) else { return Ok(false) };
        let is_plain = self.inner().files < FILES_MAX && !may_belong_to_database(path);
        let Some(staged) =
            self.arriving(&next).and_then(|content| batch.get(path, &content)).filter(|_| is_plain)
        else {
            return Ok(false);
        };
        let admitted = self.receiver.admit(from, &self.path, path, [None, next.content])?;
        self.inner_mut().layout.prepare_for(path);
        let Ok(stamp) = self.tree()?.install_new(staged, path) else { return Ok(false) };
        let inner = &mut *self.inner_mut();
        (inner.is_unsynced, inner.files) = (true, inner.files + 1);
        inner.installed.extend(stamp.map(|stamp| (path.clone(), stamp)));
        inner.index.put(path, next, None);
        self.receiver.record(admitted)?;
        Ok(true)
    }

    /// Has the lost files fetched again, for the request with this log index. Older ones in their places go to the trash.
    pub(super) fn reject(&self, index: u64) -> io::Result<()> {
        let tree = self.tree()?;
        let lost = self.inner().lost.clone();
        self.receiver.begin_filling()?;
        self.inner_mut().layout.reject_removals();
        self.arrange().map_err(|(_, error)| error)?;
        for path in self.inner().empty.paths.clone() {
            for above in directories_above(path.as_bytes()).filter_map(|above| above.to_vec().try_into().ok())
            {
                tree.make_directory(&above)?;
            }
            tree.make_directory(&path)?;
        }
        for path in lost.keys() {
            if let Some(older) = tree.read(path)? {
                self.trash().keep_for(index, path, older)?;
                tree.remove(path, None)?;
            }
            let inner = &mut *self.inner_mut();
            inner.index.files.remove(path);
            inner.lost.remove(path);
            inner.run = crate::base::random::number();
        }
        Ok(())
    }

    /// Puts back what has come to the trash since that time, for the request with this log index. Returns how many files.
    pub(super) fn restore(&self, index: u64, unix_ms: u64) -> io::Result<u32> {
        let tree = self.tree()?;
        let mut count = 0_u32;
        for (path, place) in self.trash().since(unix_ms) {
            self.put_back(&tree, index, &path, Some(&place))?;
            count = count.saturating_add(1);
        }
        Ok(count)
    }

    /// Takes back a peer's changes, for the request with this log index. Returns of how many files.
    pub(super) fn undo(&self, index: u64, undo: Undo) -> io::Result<u32> {
        let tree = self.tree()?;
        let runs = super::journal::runs(self.trash(), undo);
        let mut count = 0_u32;
        // A file that was added may have the name of a directory that comes back, or the reverse.
        let (added, others): (Vec<_>, Vec<_>) = runs.iter().partition(|(_, run)| run.before.is_none());
        for (path, run) in added.into_iter().chain(others) {
            if self.refresh(&tree, path)?
                && run.deed(self.inner().index.hash_of(path)).is_some_and(Deed::is_undone)
            {
                self.put_back(&tree, index, path, run.kept.as_deref())?;
                // No scan must hold this as a mass deletion.
                self.refresh(&tree, path)?;
                count = count.saturating_add(1);
            }
        }
        Ok(count)
    }

    /// Replaces a file by one from the trash, or deletes it. What is there now goes to the trash.
    fn put_back(&self, tree: &Tree, index: u64, path: &FilePath, place: Option<&Path>) -> io::Result<()> {
        if let Some(present) = tree.read(path)? {
            self.trash().keep_for(index, path, present)?;
        }
        let Some(place) = place else { return tree.remove(path, None) };
        let (mut kept, mut partial) = (File::open(place)?, tree.begin()?);
        let found = kept.metadata()?;
        ensure_room(&partial.file, found.len())?;
        io::copy(&mut kept, &mut partial.file)?;
        partial.seal(mode_of(&found), clock::unix_ms())?;
        tree.install(&partial.staged, path).map(drop)
    }

    /// Empty if the file is gone, or peers were not told of it.
    fn read_for_peer(&self, tree: &Tree, path: &FilePath, offset: u64, bytes_max: u64) -> Vec<u8> {
        let is_listed = self.inner().index.hash_of(path).is_some();
        let file = tree.read(path).ok().flatten().filter(|_| is_listed);
        file.and_then(|file| read_chunk(&file, offset, bytes_max).ok()).unwrap_or_default()
    }

    /// The content of a peer's entry, with the mode that it gets here.
    fn arriving(&self, entry: &Entry) -> Option<Content> {
        entry.content.map(|content| Content { mode: self.receiver.rules.mode(content.mode), ..content })
    }

    fn known(&self, path: &FilePath) -> Option<Known> {
        self.inner().index.files.get(path).cloned()
    }

    const fn trash(&self) -> &Trash {
        &self.receiver.trash
    }

    fn watcher(&self) -> MutexGuard<'_, Watcher> {
        self.watcher.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn arrivals(&self) -> MutexGuard<'_, Arrivals> {
        self.arrivals.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn inner(&self) -> RwLockReadGuard<'_, Inner> {
        self.inner.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn inner_mut(&self) -> RwLockWriteGuard<'_, Inner> {
        self.inner.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether `next` differs from the own entry only in the file's time.
fn is_touch(own: Option<&Entry>, next: &Entry) -> bool {
    let identity = |entry: &Entry| entry.content.map(Content::identity);
    next.content.is_some() && own.and_then(identity) == identity(next)
}

/// `None` if the peer's file has another content by now.
fn fetch(
    tree: &Tree,
    content: &Content,
    read: impl FnMut(u64) -> io::Result<Vec<u8>>,
) -> io::Result<Option<Staged>> {
    let mut partial = tree.begin()?;
    if !partial.fill(content, read)? {
        return Ok(None);
    }
    // After a power cut, an empty file would pass for a change.
    partial.file.sync_all()?;
    Ok(Some(partial.staged))
}

/// Empty at the end.
fn read_chunk(file: &File, offset: u64, bytes_max: u64) -> io::Result<Vec<u8>> {
    let bytes = file.metadata()?.len().saturating_sub(offset).min(bytes_max);
    let mut chunk = vec![0; bytes.try_into().map_err(io::Error::other)?];
    let length = file.read_at(&mut chunk, offset)?;
    chunk.truncate(length);
    Ok(chunk)
}

fn mode_of(file: &Metadata) -> u16 {
    u16::try_from(file.mode() & 0o777).unwrap_or_default()
}
