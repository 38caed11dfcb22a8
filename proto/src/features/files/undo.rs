//! Takes back what one server has changed in a directory.
//!
//! Each server records which peer has sent it each change, and when. Neither comes from the peer's own words.
//!
//! **Invariant.** An undo replaces only a content that the named server has sent, and only by what this server had before.

use super::FilePath;
use crate::id::NodeId;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// Paths of the greatest length then fill a small part of a frame.
pub const LISTED_MAX: usize = 100;

/// Whose changes are taken back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undo {
    pub node: NodeId,
    /// By the clock of the server that has received them.
    pub since_unix_ms: u64,
}

/// What the named server has done to a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Deed {
    Added,
    Changed,
    Deleted,
    /// Somebody else has changed the file afterwards, so it stays.
    Superseded,
    /// The earlier content is not kept, so the file stays.
    Irreversible,
}

/// What an undo would find on one server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndoPreview {
    pub counts: BTreeMap<Deed, u32>,
    /// At most [`LISTED_MAX`].
    pub listed: Vec<(FilePath, Deed)>,
    /// All servers that have sent a change in that time.
    pub senders: BTreeSet<NodeId>,
}

/// One change that a server has taken. `Kept` tells where a content can be found again.
#[derive(Clone, Debug)]
pub struct Receipt<Kept> {
    pub from: NodeId,
    pub unix_ms: u64,
    /// The SHA-256 of the contents. `None` is no file.
    pub before: Option<[u8; 32]>,
    pub after: Option<[u8; 32]>,
    /// The content `before`, if it still exists.
    pub kept: Option<Kept>,
}

/// For each file, the last unbroken run of changes by the named server, as one change.
#[derive(Debug)]
pub struct Runs<Kept> {
    undo: Undo,
    runs: BTreeMap<FilePath, Receipt<Kept>>,
    pub senders: BTreeSet<NodeId>,
}

impl<Kept> Runs<Kept> {
    #[must_use]
    pub const fn new(undo: Undo) -> Self {
        Self { undo, runs: BTreeMap::new(), senders: BTreeSet::new() }
    }

    /// Takes the receipts in the order of their times.
    pub fn add(&mut self, path: FilePath, next: Receipt<Kept>) {
        let Undo { node, since_unix_ms } = self.undo;
        self.senders.extend((next.unix_ms >= since_unix_ms).then_some(next.from));
        if next.from != node {
            return;
        }
        // A run begins before that time only if the content of that time is not kept.
        let goes_on = |run: &Receipt<Kept>| {
            run.after == next.before
                && (run.unix_ms >= since_unix_ms || !next.is_reversible() && run.kept.is_some())
        };
        let run = match self.runs.remove(&path).filter(goes_on) {
            Some(run) => Receipt { before: run.before, kept: run.kept, ..next },
            None => next,
        };
        self.runs.insert(path, run);
    }

    /// Those that have changed anything since that time.
    pub fn iter(&self) -> impl Iterator<Item = (&FilePath, &Receipt<Kept>)> {
        self.runs.iter().filter(|(_, run)| run.unix_ms >= self.undo.since_unix_ms && run.before != run.after)
    }
}

impl<Kept> Receipt<Kept> {
    /// What it is to a file that has the content `now`. `None` if it is undone already.
    #[must_use]
    pub fn deed(&self, now: Option<[u8; 32]>) -> Option<Deed> {
        Some(match (self.before, self.after) {
            _ if now == self.before => return None,
            _ if now != self.after => Deed::Superseded,
            _ if !self.is_reversible() => Deed::Irreversible,
            (None, _) => Deed::Added,
            (Some(_), Some(_)) => Deed::Changed,
            (Some(_), None) => Deed::Deleted,
        })
    }

    const fn is_reversible(&self) -> bool {
        self.before.is_none() || self.kept.is_some()
    }
}

impl Deed {
    /// Whether an undo changes the file.
    #[must_use]
    pub const fn is_undone(self) -> bool {
        matches!(self, Self::Added | Self::Changed | Self::Deleted)
    }
}
