//! Takes the changes of one peer.
//!
//! **Invariant.** A file that fails, or a peer that is slow, does not hold up the others for long.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::time::{Duration, Instant};

use stead_proto::features::files::{Entry, FilePath};
use stead_proto::id::NodeId;

use super::batch::{Batch, Wanted};
use super::job::PATIENCE;
use super::messages::{Answer, BATCH_FILES_MAX, Cursor, Question};
use super::replica::Replica;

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
    waiting: VecDeque<Change>,
    /// Whether the last pull has taken anything.
    has_progress: bool,
    /// The peer had nothing else at this time.
    listed_at: Option<Instant>,
    /// All that the peer had at this time is here.
    pub(super) complete_at: Option<Instant>,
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
}

impl Follower {
    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Works until `end` at least, if there is work. `ask` returns `None` if the peer does not answer. Returns
    /// whether more could be done at once. A change that another peer has made is taken from that one if possible, so that an undo of
    /// this peer's changes leaves it alone.
    pub(super) fn pull(
        &mut self,
        replica: &Replica,
        (peer, others): (NodeId, &BTreeMap<NodeId, Self>),
        ask: impl Fn(Question) -> Option<Answer>,
        end: Instant,
    ) -> bool {
        // What waits may be outdated by changes that were not read yet.
        if !std::mem::take(&mut self.has_progress) && self.waiting.len() >= WAITING_MAX {
            (self.cursor, self.waiting) = Default::default();
        }
        if !self.list(&ask, end) {
            return false;
        }
        let mut batch = Batch::default();
        for _ in 0..self.waiting.len() {
            if let Some(next) = self.begin_batch(replica, others, &ask) {
                batch = next;
            }
            let Some(change) = self.waiting.pop_front() else { break };
            let (begun, path) = (Instant::now(), &change.path);
            if self.waits_for_author(replica, others, &change) {
                self.deferred.entry(path.clone()).or_insert(begun);
                self.waiting.push_back(change);
                continue;
            }
            self.deferred.remove(path);
            let read = |offset| {
                let is_in_time =
                    begun.elapsed() < FETCH_GRACE + Duration::from_millis(offset / FETCH_BYTES_PER_MS_MIN);
                match ask(Question::Read { path: path.clone(), offset }).filter(|_| is_in_time) {
                    Some(Answer::Data(chunk)) => Ok(chunk),
                    Some(_) | None => Err(io::ErrorKind::TimedOut.into()),
                }
            };
            let taken = replica.take(peer, path, &change.entry, &mut batch, read);
            self.failure.take_if(|(failed, _)| failed == path && taken.is_ok());
            if let Err(error) = &taken {
                self.failure.get_or_insert_with(|| (path.clone(), crate::base::disk::explain(error)));
            }
            match taken {
                Ok(true) => self.has_progress = true,
                Ok(false) | Err(_) => self.waiting.push_back(change),
            }
            if Instant::now() >= end && self.waiting.front().is_some_and(|next| !batch.has(&next.path)) {
                return self.has_progress;
            }
        }
        // The failure of a sync shows when the index is stored.
        if self.waiting.is_empty() && replica.sync().is_ok() {
            (self.complete_at, self.failure) = (self.listed_at.or(self.complete_at), None);
            self.deferred.clear();
            if self.listed_at.is_some() {
                replica.receiver.end_filling();
            }
        }
        self.has_progress && self.listed_at.is_none()
    }

    fn waits_for_author(&self, replica: &Replica, others: &BTreeMap<NodeId, Self>, change: &Change) -> bool {
        let Change { path, entry, .. } = change;
        let Some(author) = entry.author().and_then(|author| others.get(&author)) else { return false };
        let since = self.deferred.get(path).copied().unwrap_or_else(Instant::now);
        let is_heard = author.heard_at.is_some_and(|at| at.elapsed() < PATIENCE);
        let is_news =
            replica.with_index(|index| index.hash_of(path)) != entry.content.map(|content| content.hash);
        is_news && is_heard && author.complete_at < Some(since) && since.elapsed() < PATIENCE
    }

    /// Fetches the small files among the next changes, if the very next one is such a file.
    fn begin_batch(
        &mut self,
        replica: &Replica,
        others: &BTreeMap<NodeId, Self>,
        ask: impl Fn(Question) -> Option<Answer>,
    ) -> Option<Batch> {
        // A peer that is beyond its quota would send everything in vain.
        if self.failure.is_some() && !self.has_progress {
            return None;
        }
        let mut wanted = Wanted::default();
        for place in 0..BATCH_FILES_MAX {
            let is_due =
                |change: &&Change| !change.was_batched && !self.waits_for_author(replica, others, change);
            let is_added =
                self.waiting.get(place).filter(is_due).is_some_and(|Change { path, entry, .. }| {
                    replica.lacks(path, entry).is_some_and(|content| wanted.add(path, content))
                });
            match self.waiting.get_mut(place) {
                Some(change) if is_added => change.was_batched = true,
                _ if place == 0 => return None,
                _ => {}
            }
        }
        // Each file meets the same error again, and reports it.
        replica.tree().and_then(|tree| wanted.fetch(&tree, ask)).ok()
    }

    /// Returns whether the peer answers.
    fn list(&mut self, ask: impl Fn(Question) -> Option<Answer>, end: Instant) -> bool {
        self.listed_at = None;
        while self.waiting.len() < WAITING_MAX {
            let asked = Instant::now();
            let Some(Answer::Changes { entries, next, complete_ms_ago }) =
                ask(Question::Changes(self.cursor))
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
            }));
            self.listed_at =
                complete_ms_ago.and_then(|ms| asked.checked_sub(Duration::from_millis(ms.into())));
            (self.cursor, self.heard_at) = (next, Some(asked));
            if complete_ms_ago.is_some() || Instant::now() >= end {
                return true;
            }
        }
        self.heard_at = Some(Instant::now());
        true
    }
}
