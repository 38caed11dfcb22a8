//! This server's copy of a directory: finds its changes, tells peers of them, and takes theirs.
//!
//! **Invariant.** A file is replaced or deleted only right after it was compared with the index, and only once its
//! old content is in the trash or beside it. One thread changes a replica; any may read it.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read as _, SeekFrom, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::{Duration, Instant};

use sha2::{Digest as _, Sha256};
use stead_proto::files::{Content, Entry, FilePath, Merge};
use stead_proto::id::NodeId;
use stead_proto::limits::FILES_MAX;

use super::index::{Index, Known};
use super::messages::{Answer, CHUNK_BYTES, Cursor, Question};
use super::trash::Trash;
use super::tree::{Partial, Tree};
use crate::clock;
use crate::disk::{Stamp, ensure_room};

/// A copy of a database that is in use would be torn, and replacing one would corrupt it.
const SQLITE_MAGIC: &[u8] = b"SQLite format 3\0";
const SQLITE_ENDINGS: [&[u8]; 3] = [b"-wal", b"-shm", b"-journal"];

pub(super) struct Replica {
    me: NodeId,
    path: PathBuf,
    /// For the index and the trash.
    home: PathBuf,
    inner: RwLock<Inner>,
}

#[derive(Default)]
struct Inner {
    index: Index,
    /// Random. Sequences of another run mean nothing.
    run: u64,
    /// The directory, and when its last scan began. `None` while it is not usable.
    scanned: Option<(Arc<Tree>, Instant)>,
}

#[derive(Debug, Default)]
pub(super) struct Scan {
    pub(super) skipped: u32,
    /// The first file that cannot be read.
    pub(super) failure: Option<String>,
    /// The time that it takes even if nothing has changed.
    pub(super) cost: Duration,
}

/// What is at a path.
enum Found {
    Nothing,
    Database,
    File(Content, Option<Stamp>),
}

impl Replica {
    pub(super) fn open(me: NodeId, path: &Path, home: PathBuf) -> Self {
        let index = Index::load(&home.join("index")).unwrap_or_default();
        Self {
            me,
            path: path.into(),
            home,
            inner: Inner { index, run: crate::sys::random(), scanned: None }.into(),
        }
    }

    pub(super) fn with_index<T>(&self, read: impl FnOnce(&Index) -> T) -> T {
        read(&self.inner().index)
    }

    /// Also forgets old deletions, and empties the trash of old files.
    pub(super) fn store(&self) -> io::Result<()> {
        let now = clock::unix_ms();
        self.inner_mut().index.files.retain(|_, known| !known.entry.is_expired(now));
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.home)?;
        self.trash().expire(now);
        self.inner().index.store(&self.home.join("index"))
    }

    /// Brings the index up to date. The error completes a sentence that begins with the directory's path.
    pub(super) fn scan(&self) -> Result<Scan, String> {
        let begun = Instant::now();
        let scanned = Tree::open(&self.path).and_then(|tree| Ok((self.scan_tree(&tree)?, tree)));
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
                let is_listed =
                    inner.index.files.get(path).is_some_and(|known| known.entry.content.is_some());
                drop(inner);
                let file = tree.read(path).ok().flatten().filter(|_| is_listed);
                Answer::Data(file.and_then(|file| read_chunk(file, *offset).ok()).unwrap_or_default())
            }
            Question::Version | Question::Snapshot | Question::Blocks { .. } => Answer::Unready,
        }
    }

    /// Merges a peer's entry. `read` fetches its file from an offset. Returns `false` if either side has changed
    /// the file meanwhile, so that it must be tried again.
    pub(super) fn take(
        &self,
        path: &FilePath,
        entry: &Entry,
        read: impl FnMut(u64) -> io::Result<Vec<u8>>,
    ) -> io::Result<bool> {
        let (tree, _) = self.inner().scanned.clone().ok_or(io::ErrorKind::NotFound)?;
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
        if self.known(path).is_none() && self.inner().index.files.len() >= 2 * FILES_MAX {
            return Err(io::Error::other("too many files have been there in the last 60 days"));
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
        let fetched = next.content.map(|content| fetch(tree.begin()?, &content, read)).transpose()?;
        if fetched.as_ref().is_some_and(Option::is_none) {
            return Ok(false);
        }
        let loser = self
            .known(path)
            .and_then(|known| known.entry.content)
            .filter(|_| matches!(merge, Merge::TakeBeside(_)));
        let beside = loser.and_then(|loser| path.for_conflict(loser.hash));
        if let Some(old) = tree.read(path)?.filter(|_| beside.is_none()) {
            self.trash().keep(path, old)?;
        }
        if decide()? != merge {
            return Ok(false);
        }
        if beside.is_some() || fetched.is_none() {
            tree.remove(path, beside.as_ref())?;
        }
        fetched.flatten().map(|partial| tree.install(&partial, path)).transpose()?;
        self.inner_mut().index.put(path, next.clone(), None);
        Ok(true)
    }

    fn scan_tree(&self, tree: &Tree) -> Result<Scan, String> {
        let (begun, walk) = (Instant::now(), tree.walk());
        if walk.files.len() > FILES_MAX {
            return Err(format!("has more than {FILES_MAX} files. Move caches out of it"));
        }
        // This is a new directory, or one that was emptied as a whole.
        if tree.marker() != Some(self.inner().index.id) {
            let (index, run) = (Index { id: crate::sys::random(), ..Index::default() }, crate::sys::random());
            tree.mark(index.id).map_err(|error| format!("cannot be written: {error}"))?;
            *self.inner_mut() = Inner { index, run, scanned: None };
        }
        let doubtful: Vec<FilePath> = self.with_index(|index| {
            let is_known = |(path, stamp): &&(FilePath, Stamp)| {
                index.files.get(path).is_some_and(|it| it.stamp == Some(*stamp))
            };
            let listed = BTreeSet::from_iter(walk.files.iter().map(|(path, _)| path));
            let missing =
                index.files.iter().filter(|(path, it)| it.entry.content.is_some() && !listed.contains(path));
            let changed = walk.files.iter().filter(|file| !is_known(file)).map(|(path, _)| path);
            missing.map(|(path, _)| path).chain(changed).cloned().collect()
        });
        let mut scan = Scan { skipped: walk.skipped, failure: walk.failure, cost: begun.elapsed() };
        for path in doubtful {
            match self.refresh(tree, &path) {
                Ok(is_copied) => scan.skipped = scan.skipped.saturating_add((!is_copied).into()),
                Err(error) => scan.failure = scan.failure.or(Some(format!("{path}: {error}"))),
            }
        }
        Ok(scan)
    }

    /// Brings one entry up to date. Returns `false` for a file that must be left alone.
    fn refresh(&self, tree: &Tree, path: &FilePath) -> io::Result<bool> {
        let known = self.known(path);
        let (content, stamp) = match look(tree, path, known.as_ref())? {
            Found::Database => return Ok(false),
            Found::Nothing => (None, None),
            Found::File(content, stamp) => (Some(content), stamp),
        };
        let index = &mut self.inner_mut().index;
        match Entry::changed(known.as_ref().map(|known| &known.entry), content, (self.me, clock::unix_ms())) {
            Some(entry) => index.put(path, entry, stamp),
            None => index.files.get_mut(path).into_iter().for_each(|known| known.stamp = stamp),
        }
        Ok(true)
    }

    fn known(&self, path: &FilePath) -> Option<Known> {
        self.inner().index.files.get(path).cloned()
    }

    fn trash(&self) -> Trash {
        Trash(self.home.join("trash"))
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
        known.filter(|known| stamp.is_some() && known.stamp == stamp).and_then(|it| it.entry.content)
    {
        return Ok(Found::File(content, stamp));
    }
    if is_database(&mut file)? {
        return Ok(Found::Database);
    }
    // A file that changes meanwhile has another stamp at the next scan, and no peer gets this content.
    let (mut hash, mut bytes) = (Sha256::new(), 0);
    while bytes < found.len()
        && let chunk = read_chunk(&file, bytes)?
        && !chunk.is_empty()
    {
        hash.update(&chunk);
        bytes += length(&chunk);
    }
    let modified = found.modified()?.duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    let modified_unix_ms = u64::try_from(modified.as_millis()).unwrap_or_default();
    let mode = u16::try_from(found.mode() & 0o777).unwrap_or_default();
    Ok(Found::File(Content { hash: hash.finalize().into(), bytes, mode, modified_unix_ms }, stamp))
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
    mut partial: Partial,
    content: &Content,
    mut read: impl FnMut(u64) -> io::Result<Vec<u8>>,
) -> io::Result<Option<Partial>> {
    let (mut hash, mut bytes) = (Sha256::new(), 0);
    ensure_room(&partial.file, content.bytes)?;
    while bytes < content.bytes {
        let mut chunk = read(bytes)?;
        // A file that has only grown still has this content at its start.
        chunk.truncate(usize::try_from(content.bytes - bytes).unwrap_or(usize::MAX));
        if chunk.is_empty() {
            return Ok(None);
        }
        hash.update(&chunk);
        partial.file.write_all(&chunk)?;
        bytes += length(&chunk);
    }
    (hash.finalize() == content.hash).then(|| partial.seal(content).map(|()| partial)).transpose()
}

fn read_chunk(mut file: impl io::Read + io::Seek, offset: u64) -> io::Result<Vec<u8>> {
    let mut chunk = Vec::new();
    file.seek(SeekFrom::Start(offset))?;
    file.take(CHUNK_BYTES).read_to_end(&mut chunk).map(|_| chunk)
}

fn length(bytes: &[u8]) -> u64 {
    u64::try_from(bytes.len()).unwrap_or(u64::MAX)
}
