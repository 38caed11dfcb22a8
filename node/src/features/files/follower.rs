//! Takes the changes of one peer.
//!
//! **Invariant.** A file that fails, or a peer that is slow, does not hold up the others for long.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::time::{Duration, Instant};

use stead_proto::features::files::{Entry, FilePath};
use stead_proto::id::NodeId;

use super::job::PATIENCE;
use super::messages::{Answer, Cursor, Question};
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
    waiting: VecDeque<(FilePath, Entry)>,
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
        for _ in 0..self.waiting.len() {
            let Some((path, entry)) = self.waiting.pop_front() else { break };
            let begun = Instant::now();
            if let Some(author) = entry.author().and_then(|author| others.get(&author)) {
                let since = self.deferred.remove(&path).unwrap_or(begun);
                let is_heard = author.heard_at.is_some_and(|at| at.elapsed() < PATIENCE);
                let is_news = replica.with_index(|index| index.hash_of(&path))
                    != entry.content.map(|content| content.hash);
                if is_news && is_heard && author.complete_at < Some(since) && since.elapsed() < PATIENCE {
                    self.deferred.insert(path.clone(), since);
                    self.waiting.push_back((path, entry));
                    continue;
                }
            }
            let read = |offset| {
                let is_in_time =
                    begun.elapsed() < FETCH_GRACE + Duration::from_millis(offset / FETCH_BYTES_PER_MS_MIN);
                match ask(Question::Read { path: path.clone(), offset }).filter(|_| is_in_time) {
                    Some(Answer::Data(chunk)) => Ok(chunk),
                    Some(_) | None => Err(io::ErrorKind::TimedOut.into()),
                }
            };
            let taken = replica.take(peer, &path, &entry, read);
            self.failure.take_if(|(failed, _)| *failed == path && taken.is_ok());
            if let Err(error) = &taken {
                self.failure.get_or_insert_with(|| (path.clone(), crate::base::disk::explain(error)));
            }
            match taken {
                Ok(true) => self.has_progress = true,
                Ok(false) | Err(_) => self.waiting.push_back((path, entry)),
            }
            if Instant::now() >= end && !self.waiting.is_empty() {
                return self.has_progress;
            }
        }
        if self.waiting.is_empty() {
            (self.complete_at, self.failure) = (self.listed_at.or(self.complete_at), None);
            self.deferred.clear();
            if self.listed_at.is_some() {
                replica.receiver.end_filling();
            }
        }
        self.has_progress && self.listed_at.is_none()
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
            self.waiting.retain(|(path, _)| next.run == self.cursor.run && !paths.contains(path));
            self.waiting.extend(entries);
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
