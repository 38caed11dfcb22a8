//! This server's copy of a directory: finds its changes, tells peers of them, and takes theirs.
//!
//! **Invariant.** A file is replaced or deleted only right after it was compared with the index, and only once its
//! old content is in the trash or beside it. One thread changes a replica; any may read it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, Metadata};
use std::io::{self, Read as _, SeekFrom};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::{Duration, Instant};

use sha2::{Digest as _, Sha256};
use stead_proto::features::files::brake::Losses;
use stead_proto::features::files::spec::Intake;
use stead_proto::features::files::undo::{Deed, Undo};
use stead_proto::features::files::{Content, Entry, FilePath, Merge};
use stead_proto::id::NodeId;
use stead_proto::limits::FILES_MAX;

use super::batch::Batch;
use super::index::{Index, Known};
use super::intake::Receiver;
use super::messages::{Answer, BATCH_FILES_MAX, CHUNK_BYTES, Cursor, Question};
use super::trash::{Trash, make_directory};
use super::tree::{Staged, Tree, Unusable, length, modified_unix_ms};
use crate::base::clock;
use crate::base::disk::{Stamp, ensure_room, explain};

/// A copy of a database that is in use would be torn, and replacing one would corrupt it.
const SQLITE_MAGIC: &[u8] = b"SQLite format 3\0";
const SQLITE_ENDINGS: [&[u8]; 3] = [b"-wal", b"-shm", b"-journal"];
/// A file that a new index finds, and that is older than this, counts as changed at its own time.
const OLD_AFTER_MS: u64 = 60_000;

pub(super) struct Replica {
    me: NodeId,
    path: PathBuf,
    /// For the index and the trash.
    home: PathBuf,
    pub(super) receiver: Receiver,
    inner: RwLock<Inner>,
}

#[derive(Default)]
struct Inner {
    index: Index,
    /// How many files the last scan has found, and peers have added since.
    files: usize,
    /// Random. Sequences of another run mean nothing.
    run: u64,
    /// The directory, and when its last scan began. `None` while it is not usable.
    scanned: Option<(Arc<Tree>, Instant)>,
    /// The files that are gone or were replaced by older ones, and that the index still has as they were.
    lost: BTreeMap<FilePath, Option<Stamp>>,
    /// The index has files of a batch whose names a power cut could undo.
    is_unsynced: bool,
}

/// How a scan treats a mass deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Braking {
    Off,
    On,
    /// The last scan has held one.
    Holding,
}

#[derive(Debug, Default)]
pub(super) struct Scan {
    pub(super) skipped: u32,
    /// The first file that cannot be read.
    pub(super) failure: Option<String>,
    /// The time that it takes even if nothing has changed.
    pub(super) cost: Duration,
    pub(super) is_held: bool,
}

/// What is at a path.
enum Found {
    Nothing,
    Database,
    File(Content, Option<Stamp>),
}

impl Replica {
    pub(super) fn open(me: NodeId, path: &Path, home: PathBuf, intake: Intake) -> Self {
        let index = Index::load(&home.join("index")).unwrap_or_default();
        Self {
            me,
            path: path.into(),
            receiver: Receiver::new(intake, &home),
            home,
            inner: Inner { index, run: crate::base::random::number(), ..Inner::default() }.into(),
        }
    }

    pub(super) fn with_index<T>(&self, read: impl FnOnce(&Index) -> T) -> T {
        read(&self.inner().index)
    }

    /// Also forgets old deletions, and empties the trash of old files.
    pub(super) fn store(&self) -> io::Result<()> {
        let now = clock::unix_ms();
        self.inner_mut().index.files.retain(|_, known| !known.entry.is_expired(now));
        make_directory(&self.home)?;
        self.trash().expire(now);
        // Otherwise a file that a power cut takes would count as deleted, on all servers.
        self.sync()?;
        self.inner().index.store(&self.home.join("index"))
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

    /// Brings the index up to date. The error completes a sentence that begins with the directory's path.
    pub(super) fn scan(&self, braking: Braking) -> Result<Scan, Unusable> {
        let begun = Instant::now();
        let scanned = Tree::open(&self.path, self.receiver.rules)
            .and_then(|tree| Ok((self.scan_tree(&tree, braking)?, tree)));
        let (scan, tree) = scanned.inspect_err(|_| self.inner_mut().scanned = None)?;
        self.inner_mut().scanned = Some((tree.into(), begun));
        Ok(scan)
    }

    /// Changes whenever the peers' changes have to be taken again from the start.
    pub(super) fn run(&self) -> u64 {
        self.inner().run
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
            Question::ReadMany(files) => {
                drop(inner);
                let mut left_bytes = CHUNK_BYTES;
                let read = |(path, bytes): &(FilePath, u64)| {
                    let data = self.read_for_peer(&tree, path, 0, left_bytes.min(*bytes));
                    left_bytes -= length(&data);
                    data.into()
                };
                Answer::Files(files.iter().take(BATCH_FILES_MAX).map(read).collect())
            }
            Question::Version | Question::Hurry | Question::Snapshot | Question::Blocks { .. } => {
                Answer::Unready
            }
        }
    }

    /// What [`Self::take`] would fetch for a peer's entry, as far as the index knows.
    pub(super) fn lacks(&self, path: &FilePath, entry: &Entry) -> Option<Content> {
        let (now, own) = (clock::unix_ms(), self.known(path).map(|known| known.entry));
        match entry.merge(own.as_ref(), now) {
            Merge::Take(next) | Merge::TakeBeside(next) => {
                self.arriving(&next).filter(|_| entry.is_plausible(now))
            }
            Merge::Ignore | Merge::Repeat | Merge::Note(_) => None,
        }
    }

    /// Merges a peer's entry. Unless `batch` has its file, `read` fetches that from an offset. Returns `false` if either side has changed
    /// the file meanwhile, so that it must be tried again.
    pub(super) fn take(
        &self,
        from: NodeId,
        path: &FilePath,
        entry: &Entry,
        batch: &mut Batch,
        read: impl FnMut(u64) -> io::Result<Vec<u8>>,
    ) -> io::Result<bool> {
        let tree = self.tree()?;
        let decide = || {
            let is_database = !self.refresh(&tree, path)?;
            let own = self.known(path).map(|known| known.entry);
            io::Result::Ok(if is_database {
                Merge::Ignore
            } else {
                entry.merge(own.as_ref(), clock::unix_ms())
            })
        };
        if !entry.is_plausible(clock::unix_ms()) {
            return Err(io::Error::other("its version is from the future. Check the servers' clocks"));
        }
        // Invented deletions must not leave no room for names.
        if self.known(path).is_none() && self.inner().index.files.len() >= 2 * FILES_MAX {
            self.inner_mut().index.forget_deletions(FILES_MAX / 2);
        }
        // A look at the file would pass on a deletion that no scan has judged.
        if self
            .known(path)
            .is_some_and(|own| entry.merge(Some(&own.entry), clock::unix_ms()) == Merge::Ignore)
        {
            return Ok(true);
        }
        let merge = decide()?;
        let next = match &merge {
            Merge::Ignore => return Ok(true),
            Merge::Repeat => {
                self.known(path)
                    .into_iter()
                    .for_each(|known| self.inner_mut().index.put(path, known.entry, known.stamp));
                return Ok(true);
            }
            Merge::Note(next) => {
                let stamp = self.known(path).and_then(|known| known.stamp);
                self.inner_mut().index.put(path, next.clone(), stamp);
                return Ok(true);
            }
            Merge::Take(next) | Merge::TakeBeside(next) => next,
        };
        let old = self.known(path).and_then(|known| known.entry.content);
        // The next scan would fail, and with it all copying.
        if old.is_none() && self.inner().files >= FILES_MAX {
            return Err(io::Error::other(format!("the directory {}", Unusable::TooManyFiles)));
        }
        let admitted = self.receiver.admit(from, &self.path, path, [old, next.content])?;
        let obtain = |content| {
            batch.take(path, &content).map_or_else(|| fetch(&tree, &content, read), |staged| Ok(Some(staged)))
        };
        let fetched = self.arriving(next).map(obtain).transpose()?;
        if fetched.as_ref().is_some_and(Option::is_none) {
            return Ok(false);
        }
        let loser = old.filter(|_| matches!(merge, Merge::TakeBeside(_)));
        let beside = loser.and_then(|loser| path.for_conflict(loser.hash));
        tree.read(path)?.map(|old| self.receiver.keep(&admitted, old)).transpose()?;
        if decide()? != merge {
            return Ok(false);
        }
        if beside.is_some() || fetched.is_none() {
            tree.remove(path, beside.as_ref())?;
        }
        if let Some(staged) = fetched.flatten() {
            self.inner_mut().is_unsynced |= staged.is_in_batch();
            tree.install(&staged, path)?;
        }
        self.inner_mut().files += usize::from(old.is_none() || beside.is_some());
        self.inner_mut().index.put(path, next.clone(), None);
        self.receiver.record(admitted).map(|()| true)
    }

    /// Has the lost files fetched again, for the request with this log index. Older ones in their places go to the trash.
    pub(super) fn reject(&self, index: u64) -> io::Result<()> {
        let tree = self.tree()?;
        let lost = self.inner().lost.clone();
        self.receiver.begin_filling()?;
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
        tree.read(path)?.map(|present| self.trash().keep_for(index, path, present)).transpose()?;
        let Some(place) = place else { return tree.remove(path, None) };
        let (mut kept, mut partial) = (File::open(place)?, tree.begin()?);
        let found = kept.metadata()?;
        ensure_room(&partial.file, found.len())?;
        io::copy(&mut kept, &mut partial.file)?;
        partial.seal(mode_of(&found), clock::unix_ms())?;
        tree.install(&partial.staged, path)
    }

    fn scan_tree(&self, tree: &Tree, braking: Braking) -> Result<Scan, Unusable> {
        let (begun, walk) = (Instant::now(), tree.walk());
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
        self.inner_mut().files = walk.files.len();
        let is_new = self.inner().index.sequence == 0;
        let mut scan = Scan { skipped: walk.skipped, failure: walk.failure, ..Scan::default() };
        let (doubtful, mut lost) = self.doubtful(&walk.files, braking);
        scan.cost = begun.elapsed();
        for path in doubtful {
            let known = self.known(&path);
            let before = known.as_ref().and_then(|known| known.entry.content);
            match look(tree, &path, known.as_ref()) {
                Ok(Found::Database) => scan.skipped = scan.skipped.saturating_add(1),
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
                Ok(Found::File(now, stamp)) => self.record(&path, Some(now), stamp, clock::unix_ms()),
                Ok(Found::Nothing) => {}
                Err(error) => scan.failure = scan.failure.or(Some(format!("{path}: {}", explain(&error)))),
            }
        }
        let losses = self.judge(&lost, braking);
        if losses == Losses::PassOn {
            let is_confirmed =
                |path: &FilePath| braking == Braking::Off || self.inner().lost.contains_key(path);
            for (path, _) in Vec::from_iter(lost.extract_if(.., |path, _| is_confirmed(path))) {
                if let Err(error) = self.refresh(tree, &path) {
                    scan.failure = scan.failure.or(Some(format!("{path}: {}", explain(&error))));
                }
            }
        }
        (self.inner_mut().lost, scan.is_held) = (lost, losses == Losses::Hold);
        Ok(scan)
    }

    /// The files that may have changed, and those that are as lost as at the last scan.
    fn doubtful(
        &self,
        files: &[(FilePath, Stamp)],
        braking: Braking,
    ) -> (Vec<FilePath>, BTreeMap<FilePath, Option<Stamp>>) {
        let Inner { index, lost, .. } = &*self.inner();
        let listed = BTreeMap::from_iter(files.iter().map(|(path, stamp)| (path, *stamp)));
        let mut still_lost = lost.clone();
        still_lost.retain(|path, stamp| braking == Braking::Holding && *stamp == listed.get(path).copied());
        let missing = index
            .files
            .iter()
            .filter(|(path, known)| known.entry.content.is_some() && !listed.contains_key(path));
        let changed = files
            .iter()
            .filter(|(path, stamp)| index.files.get(path).is_none_or(|known| known.stamp != Some(*stamp)));
        let all = missing.map(|(path, _)| path).chain(changed.map(|(path, _)| path));
        (all.filter(|path| !still_lost.contains_key(path)).cloned().collect(), still_lost)
    }

    /// A file that was moved is not lost.
    fn judge(&self, lost: &BTreeMap<FilePath, Option<Stamp>>, braking: Braking) -> Losses {
        if braking == Braking::Off || lost.is_empty() {
            return Losses::PassOn;
        }
        let inner = self.inner();
        let hashes =
            || inner.index.files.iter().filter_map(|(path, known)| Some((path, known.entry.content?.hash)));
        let present =
            BTreeSet::from_iter(hashes().filter(|(path, _)| !lost.contains_key(path)).map(|(_, hash)| hash));
        let count = |paths: &BTreeMap<_, _>| {
            hashes().filter(|(path, hash)| paths.contains_key(*path) && !present.contains(hash)).count()
        };
        let [lost, lost_before, files] = [count(lost), count(&inner.lost), hashes().count()]
            .map(|number| number.try_into().unwrap_or(u64::MAX));
        Losses::judge(lost, lost_before, files, braking == Braking::Holding)
    }

    /// Brings one entry up to date. Returns `false` for a file that must be left alone.
    fn refresh(&self, tree: &Tree, path: &FilePath) -> io::Result<bool> {
        match look(tree, path, self.known(path).as_ref())? {
            Found::Database => return Ok(false),
            Found::Nothing => self.record(path, None, None, clock::unix_ms()),
            Found::File(content, stamp) => self.record(path, Some(content), stamp, clock::unix_ms()),
        }
        Ok(true)
    }

    fn record(&self, path: &FilePath, content: Option<Content>, stamp: Option<Stamp>, unix_ms: u64) {
        let Inner { index, lost, .. } = &mut *self.inner_mut();
        lost.remove(path);
        let before = index.files.get(path).map(|known| &known.entry);
        // The bits that a file has lost on its arrival are no change.
        let sent = before.and_then(|entry| entry.content).filter(|sent| {
            content
                .is_some_and(|now| now.hash == sent.hash && now.mode == self.receiver.rules.mode(sent.mode))
        });
        match Entry::changed(before, sent.or(content), self.me, unix_ms) {
            Some(entry) => index.put(path, entry, stamp),
            None => index.files.get_mut(path).into_iter().for_each(|known| known.stamp = stamp),
        }
    }

    /// Empty if the file is gone, or peers were not told of it.
    fn read_for_peer(&self, tree: &Tree, path: &FilePath, offset: u64, bytes_max: u64) -> Vec<u8> {
        let is_listed = self.inner().index.hash_of(path).is_some();
        let file = tree.read(path).ok().flatten().filter(|_| is_listed);
        file.and_then(|file| read_chunk(file, offset, bytes_max).ok()).unwrap_or_default()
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

    fn inner(&self) -> RwLockReadGuard<'_, Inner> {
        self.inner.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn inner_mut(&self) -> RwLockWriteGuard<'_, Inner> {
        self.inner.write().unwrap_or_else(PoisonError::into_inner)
    }
}

fn look(tree: &Tree, path: &FilePath, known: Option<&Known>) -> io::Result<Found> {
    if SQLITE_ENDINGS.iter().any(|ending| path.as_bytes().ends_with(ending)) && has_database(tree, path)? {
        return Ok(Found::Database);
    }
    let Some(mut file) = tree.read(path)? else { return Ok(Found::Nothing) };
    let found = file.metadata()?;
    let stamp = Some(Stamp::of(&found)).filter(|stamp| stamp.is_settled(clock::unix_ms()));
    if let Some(content) =
        known.filter(|known| stamp.is_some() && known.stamp == stamp).and_then(|known| known.entry.content)
    {
        return Ok(Found::File(content, stamp));
    }
    if is_database(&mut file)? {
        return Ok(Found::Database);
    }
    // A file that changes meanwhile has another stamp at the next scan, and no peer gets this content.
    let (mut hash, mut bytes) = (Sha256::new(), 0);
    while bytes < found.len()
        && let chunk = read_chunk(&file, bytes, CHUNK_BYTES)?
        && !chunk.is_empty()
    {
        hash.update(&chunk);
        bytes += length(&chunk);
    }
    let modified_unix_ms = modified_unix_ms(&found);
    let mode = mode_of(&found);
    Ok(Found::File(Content { hash: hash.finalize().into(), bytes, mode, modified_unix_ms }, stamp))
}

/// As after the restore of an old image or backup.
fn is_reverted(before: &Content, now: &Content) -> bool {
    now.hash != before.hash && now.modified_unix_ms < before.modified_unix_ms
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

fn read_chunk(mut file: impl io::Read + io::Seek, offset: u64, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut chunk = Vec::new();
    file.seek(SeekFrom::Start(offset))?;
    file.take(bytes_max).read_to_end(&mut chunk).map(|_| chunk)
}

fn mode_of(file: &Metadata) -> u16 {
    u16::try_from(file.mode() & 0o777).unwrap_or_default()
}
