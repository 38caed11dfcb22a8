//! Takes the changes of one peer.
//!
//! **Invariant.** A file that fails, or a peer that is slow, does not hold up the others for long.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::time::{Duration, Instant};

use stead_proto::features::files::{Content, Entry, FilePath};
use stead_proto::id::NodeId;

use super::batch::{self, Batch};
use super::job::PATIENCE;
use super::lag::Lag;
use super::messages::{Answer, Cursor, Question};
use super::peer::{Peer, ReadAhead};
use super::replica::{Failure, Merged, Progress, Replica};

/// No more changes are read while so many wait.
const WAITING_MAX: usize = 10_000;
/// A file may take this long, and the time for its bytes at 100 kB/s.
const FETCH_GRACE: Duration = Duration::from_secs(30);
const FETCH_BYTES_PER_MS_MIN: u64 = 100;

#[derive(Debug, Default)]
pub(super) struct Follower {
    /// Since when each change waits for its author's own word.
    deferred: BTreeMap<FilePath, Instant>,
    cursor: Cursor,
    /// The same for directories and links.
    layout_cursor: Cursor,
    /// All changes up to this sequence of the cursor's run are here.
    taken_until: u64,
    waiting: VecDeque<Change>,
    /// Whether the last pull has taken anything.
    has_progress: bool,
    /// The peer had nothing else at this time.
    listed_at: Option<Instant>,
    /// All that the peer had at this time is here.
    pub(super) complete_at: Option<Instant>,
    /// How far that lies back.
    pub(super) lag: Lag,
    pub(super) heard_at: Option<Instant>,
    /// The first file that cannot be taken, and why.
    pub(super) failure: Option<(FilePath, String)>,
}

#[derive(Debug)]
struct Change {
    path: FilePath,
    entry: Entry,
    /// Each gets one chance in a batch.
    was_batched: bool,
    /// Whether it was tried in vain. Until it succeeds, it is asked for only in its turn.
    has_failed: bool,
}

/// What one pull works with.
struct Pull<'a> {
    replica: &'a Replica,
    from: NodeId,
    others: &'a BTreeMap<NodeId, Follower>,
    peer: &'a dyn Peer,
    end: Instant,
}

impl Follower {
    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    pub(super) const fn progress(&self) -> Progress {
        let taken = Cursor { run: self.cursor.run, sequence: self.taken_until };
        Progress { taken, has_failed: self.failure.is_some() }
    }

    /// Works until `end` at least, if there is work. Returns whether more could be done at once. A change that another peer has made
    /// is taken from that one if possible, so that an undo of this peer's changes leaves it alone.
    pub(super) fn pull(
        &mut self,
        replica: &Replica,
        (from, others): (NodeId, &BTreeMap<NodeId, Self>),
        peer: &dyn Peer,
        end: Instant,
    ) -> bool {
        // What waits may be outdated by changes that were not read yet.
        if !std::mem::take(&mut self.has_progress) && self.waiting.len() >= WAITING_MAX {
            (self.cursor, self.waiting) = Default::default();
        }
        if !self.list(peer, end) {
            return false;
        }
        let pull = Pull { replica, from, others, peer, end };
        // Directories come before their files, and go after them.
        let has_layout = self.list_layout(&pull).and_then(|has_all| replica.arrange().map(|()| has_all));
        if let Err(error) = replica.announce(self.waiting.iter().map(|change| (&change.path, &change.entry)))
        {
            tracing::debug!(%error, "cannot log the changes that are about to be taken");
        }
        while self.take_batch(&pull) {
            if Instant::now() >= end && !self.waiting.is_empty() {
                return self.has_progress;
            }
        }
        if !self.take_each(&pull) {
            return self.has_progress;
        }
        let is_arranged = match replica.arrange().and(has_layout) {
            Ok(has_all) => has_all,
            Err((path, error)) => {
                self.failure = Some((path, crate::base::disk::explain(&error)));
                false
            }
        };
        // The failure of a sync shows when the index is stored.
        if is_arranged && self.waiting.is_empty() && replica.sync().is_ok() {
            if let Some(listed_at) = self.listed_at {
                self.complete_at = Some(listed_at);
                self.lag.advance(listed_at, Instant::now());
            }
            self.failure = None;
            self.taken_until = self.cursor.sequence;
            self.deferred.clear();
            if self.listed_at.is_some() {
                replica.receiver.end_filling();
            }
        }
        self.has_progress && self.listed_at.is_none()
    }

    /// Reads the peer's changes of directories and links as far as those of its files were read. Returns whether it has got there.
    fn list_layout(&mut self, pull: &Pull<'_>) -> Result<bool, Failure> {
        let mut has_asked = false;
        while pull.replica.has_layout()
            && (self.layout_cursor.run != self.cursor.run
                || self.layout_cursor.sequence < self.cursor.sequence)
        {
            if has_asked && Instant::now() >= pull.end {
                return Ok(false);
            }
            let Some(Answer::Layout { items, next }) = pull.peer.ask(Question::Layout(self.layout_cursor))
            else {
                return Ok(false);
            };
            pull.replica.take_items(items)?;
            self.layout_cursor = next;
            has_asked = true;
            if next.run != self.cursor.run {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Takes the first small files. Returns whether there were enough for a batch.
    fn take_batch(&mut self, pull: &Pull<'_>) -> bool {
        let unbatched = self.waiting.iter().filter(|change| !change.was_batched);
        let small =
            self.to_fetch(pull, unbatched).filter(|(_, content)| content.bytes <= batch::FILE_BYTES_MAX);
        let wanted = Vec::from_iter(small.take(batch::FILES_MAX));
        if wanted.len() < batch::FILES_MIN {
            return false;
        }
        // Alone, each file meets the same error again, and reports it.
        let fetched = pull.replica.tree().and_then(|tree| Batch::fetch(&tree, pull.peer, &wanted, pull.end));
        let (mut batch, asked) = fetched.unwrap_or_else(|_| (Batch::default(), wanted.len()));
        let asked = BTreeSet::from_iter(wanted.iter().take(asked).map(|(path, _)| path));
        for mut change in std::mem::take(&mut self.waiting) {
            change.was_batched |= asked.contains(&change.path);
            if batch.has(&change.path) {
                self.take(pull, change, &mut batch, |_| Ok(Vec::new()));
            } else {
                self.waiting.push_back(change);
            }
        }
        true
    }

    /// Tries each change once. Returns `false` if the time has not sufficed.
    fn take_each(&mut self, pull: &Pull<'_>) -> bool {
        let files = self.to_fetch(pull, self.waiting.iter()).map(|(path, content)| (path, content.bytes));
        let own_chunk = |path: &FilePath, offset| pull.replica.full_chunk(path, offset);
        let mut ahead = ReadAhead::new(pull.peer, &own_chunk, files, pull.end);
        for _ in 0..self.waiting.len() {
            let Some(change) = self.waiting.pop_front() else { break };
            let (begun, path) = (Instant::now(), change.path.clone());
            let read = |offset| {
                let is_in_time =
                    begun.elapsed() < FETCH_GRACE + Duration::from_millis(offset / FETCH_BYTES_PER_MS_MIN);
                match ahead.read(&path, offset).filter(|_| is_in_time) {
                    Some(Answer::Data(chunk)) => Ok(chunk),
                    Some(_) | None => Err(io::ErrorKind::TimedOut.into()),
                }
            };
            if self.waits_for_author(pull, &change) {
                self.deferred.entry(path.clone()).or_insert(begun);
                self.waiting.push_back(change);
            } else {
                self.take(pull, change, &mut Batch::default(), read);
            }
            ahead.finish(&path);
            if ahead.has_ended() && !self.waiting.is_empty() {
                return false;
            }
        }
        true
    }

    /// A change that cannot be taken goes to the end of the queue.
    fn take(
        &mut self,
        pull: &Pull<'_>,
        change: Change,
        batch: &mut Batch,
        read: impl FnMut(u64) -> io::Result<Vec<u8>>,
    ) {
        let path = &change.path;
        self.deferred.remove(path);
        let taken = pull.replica.take(pull.from, path, &change.entry, batch, read);
        self.failure.take_if(|(failed, _)| failed == path && taken.is_ok());
        if let Err(error) = &taken {
            self.failure.get_or_insert_with(|| (path.clone(), crate::base::disk::explain(error)));
        }
        match taken {
            Ok(Merged::Done) => self.has_progress = true,
            // That says nothing about this file.
            Err(error) if error.kind() == io::ErrorKind::TimedOut => {
                self.waiting.push_back(Change { was_batched: false, ..change });
            }
            Ok(Merged::TryAgain) | Err(_) => self.waiting.push_back(Change { has_failed: true, ..change }),
        }
    }

    /// The files that are worth asking for before their turn. Those beyond a quota would otherwise be sent again and again.
    fn to_fetch<'a>(
        &'a self,
        pull: &'a Pull<'_>,
        changes: impl Iterator<Item = &'a Change>,
    ) -> impl Iterator<Item = (FilePath, Content)> {
        let due = changes.filter(|change| !change.has_failed && !self.waits_for_author(pull, change));
        due.filter_map(|Change { path, entry, .. }| Some((path.clone(), pull.replica.lacks(path, entry)?)))
    }

    fn waits_for_author(&self, pull: &Pull<'_>, change: &Change) -> bool {
        let Change { path, entry, .. } = change;
        let Some(author) = entry.author().and_then(|author| pull.others.get(&author)) else { return false };
        let since = self.deferred.get(path).copied().unwrap_or_else(Instant::now);
        let is_heard = author.heard_at.is_some_and(|at| at.elapsed() < PATIENCE);
        let is_news =
            pull.replica.with_index(|index| index.hash_of(path)) != entry.content.map(|content| content.hash);
        is_news && is_heard && author.complete_at < Some(since) && since.elapsed() < PATIENCE
    }

    /// Returns whether the peer answers.
    fn list(&mut self, peer: &dyn Peer, end: Instant) -> bool {
        self.listed_at = None;
        while self.waiting.len() < WAITING_MAX {
            let asked = Instant::now();
            let Some(Answer::Changes { entries, next, complete_ms_ago }) =
                peer.ask(Question::Changes(self.cursor))
            else {
                return false;
            };
            // A new run lists everything again.
            let paths = BTreeSet::from_iter(entries.iter().map(|(path, _)| path));
            self.waiting.retain(|change| next.run == self.cursor.run && !paths.contains(&change.path));
            self.waiting.extend(entries.into_iter().map(|(path, entry)| Change {
                path,
                entry,
                was_batched: false,
                has_failed: false,
            }));
            self.listed_at =
                complete_ms_ago.and_then(|ms| asked.checked_sub(Duration::from_millis(ms.into())));
            if next.run != self.cursor.run {
                self.taken_until = 0;
            }
            (self.cursor, self.heard_at) = (next, Some(asked));
            if complete_ms_ago.is_some() || Instant::now() >= end {
                return true;
            }
        }
        self.heard_at = Some(Instant::now());
        true
    }
}
