//! Answers the other servers' questions about a mirror.
//!
//! **Invariant.** A peer gets only blocks whose hashes it has named, and of the directory only from files that a snapshot lists.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use serde::{Deserialize, Serialize};
use stead_proto::codec::versions::is_default;
use stead_proto::features::files::FilePath;
use stead_proto::features::files::sqlite::Version;
use stead_proto::id::NodeId;

use super::accounts::Accounts;
use super::disk;
use super::history::History;
use super::manifest::{self, Block, Difference, Hash, Inode, Manifest};
use super::pin::{Pin, Pins, Reserve};
use super::scope::Scope;
use super::snapshot::Snapshot;
use super::spool::Spool;
use crate::base::random;
use crate::features::files::messages::{
    Answer, BlockAt, CHUNK_BYTES, FILES_PER_READ_MAX, MirrorState, Question, Wanted,
};
use crate::features::files::tree::length;
use crate::features::files::watcher::Paths;

pub(in crate::features::files) struct Offer {
    pub(super) spool: Spool,
    pub(super) home: PathBuf,
    history: History,
    /// Held while a standby's directory changes.
    switch: Mutex<()>,
    inner: Mutex<Offered>,
}

#[derive(Default)]
pub(super) struct Offered {
    /// `None` until the thread has read what is stored.
    pub(super) state: Option<MirrorState>,
    pub(super) snapshot: Option<Snapshot>,
    pub(super) accounts: Accounts,
    /// Whether a peer has said that it has a new snapshot.
    pub(super) is_hurried: bool,
    /// The files that have not had a block of the snapshot.
    pub(super) outdated: Paths,
    pub(super) sent: BTreeMap<NodeId, Sent>,
    /// The snapshot has all that was written until then. This and the following are for backups.
    pub(super) current_at: Option<Instant>,
    /// Whether the last snapshot that this server took has lacked a part.
    pub(super) has_older_part: bool,
    pub(super) pins: Pins,
    pub(super) reserve: Reserve,
}

/// A manifest on its way.
#[derive(Serialize, Deserialize)]
pub(super) struct Listing {
    /// Random.
    pub(super) id: u64,
    /// That of the listing to which the difference applies. Otherwise it applies to an empty directory.
    pub(super) since: Option<u64>,
    pub(super) difference: Difference,
    pub(super) version: Version,
    pub(super) accounts: Accounts,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) scope: Scope,
}

/// The last listing for a peer.
pub(super) struct Sent {
    id: u64,
    manifest: Arc<Manifest>,
    encoded: Vec<u8>,
}

impl Offer {
    pub(in crate::features::files) fn new(home: &Path) -> Self {
        Self {
            spool: Spool::default(),
            home: home.into(),
            history: History::new(home),
            switch: Mutex::default(),
            inner: Mutex::default(),
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Offered> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn lock_switch(&self) -> MutexGuard<'_, ()> {
        self.switch.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A block of a file in this snapshot, unless it is overwritten and no longer in the spool.
    pub(super) fn block(
        &self,
        snapshot: &Snapshot,
        path: &FilePath,
        (number, hash): Block,
        bytes: u64,
    ) -> Option<Vec<u8>> {
        let place = BlockAt { path: path.clone(), number, bytes, hash: hash.0 };
        self.spool.get(hash).or_else(|| self.read(snapshot, &place))
    }

    /// A block that a backup reads.
    pub(super) fn pinned_block(
        &self,
        pin: &Pin,
        path: &FilePath,
        inode: &Inode,
        block: Block,
    ) -> io::Result<Vec<u8>> {
        let (number, hash) = block;
        let bytes = inode.block_bytes(number);
        let find = || pin.saved_block(hash, bytes).or_else(|| self.block(&pin.snapshot, path, block, bytes));
        if let Some(data) = find() {
            return Ok(data);
        }
        // A switch may have just saved it, or may be replacing the name of its file.
        let _no_switch = self.lock_switch();
        if let Some(data) = find() {
            return Ok(data);
        }
        if pin.snapshot.is_original {
            self.lock().reserve = Reserve::Everything;
        }
        let why =
            "it has changed during the backup, and no copy was kept. If that repeats, free some space there";
        Err(disk::at(path.as_bytes(), &io::Error::other(why)))
    }

    pub(in crate::features::files) fn answer(&self, peer: NodeId, question: &Question) -> Answer {
        let answer = match question {
            Question::Hurry => {
                self.lock().is_hurried = true;
                self.state()
            }
            Question::Version => self.state(),
            Question::Listing(wanted) => self.list(peer, *wanted).and_then(|()| self.part(peer, 0)),
            Question::ListingFrom(offset) => self.part(peer, *offset),
            Question::BlocksAt(blocks) => Some(self.blocks(blocks)),
            Question::Changes(_)
            | Question::Read { .. }
            | Question::Snapshot
            | Question::Blocks { .. }
            | Question::ReadMany(_)
            | Question::Pages { .. }
            | Question::ReadUnless { .. }
            | Question::EmptyDirectories { .. }
            | Question::Layout(_)
            | Question::Pieces { .. }
            | Question::Ranges(_)
            | Question::HasTaken(_) => None,
        };
        answer.unwrap_or(Answer::Unready)
    }

    fn state(&self) -> Option<Answer> {
        let offered = self.lock();
        let mut state = offered.state.clone()?;
        let snapshot =
            offered.snapshot.as_ref().filter(|snapshot| Some(&snapshot.version) == state.version.as_ref());
        // A copy is as old as its oldest part, so a snapshot that lacks one makes it no newer.
        let snapshot = snapshot.filter(|snapshot| snapshot.scope.is_whole());
        state.age_ms =
            snapshot.map(|snapshot| snapshot.seen_at.elapsed().as_millis().try_into().unwrap_or(u32::MAX));
        drop(offered);
        state.history = self.history.times();
        Some(Answer::Mirror(state))
    }

    fn list(&self, peer: NodeId, wanted: Wanted) -> Option<()> {
        let mut offered = self.lock();
        let (snapshot, accounts) = (offered.snapshot.clone()?, offered.accounts.clone());
        let last = offered.sent.remove(&peer);
        drop(offered);
        let scope = match wanted {
            Wanted::Latest { .. } => snapshot.scope,
            Wanted::Earlier { .. } => Scope::Whole,
        };
        let (manifest, last) = match wanted {
            Wanted::Latest { since } => (snapshot.manifest, last.filter(|last| Some(last.id) == since)),
            Wanted::Earlier { unix_ms } => (self.history.state(unix_ms)?.into(), None),
        };
        let (since, base) = last.map(|last| (last.id, last.manifest)).unzip();
        let (id, difference) = (random::number(), manifest.since(&base.unwrap_or_default()));
        let encoded =
            manifest::encode(&Listing { id, since, difference, version: snapshot.version, accounts, scope })
                .ok()?;
        self.lock().sent.insert(peer, Sent { id, manifest, encoded });
        Some(())
    }

    fn part(&self, peer: NodeId, offset: u64) -> Option<Answer> {
        let offered = self.lock();
        let Sent { id, encoded, .. } = offered.sent.get(&peer)?;
        let part = encoded.get(offset.try_into().ok()?..)?.chunks(CHUNK_BYTES.try_into().ok()?).next()?;
        Some(Answer::Listing { id: *id, bytes: length(encoded), part: part.into() })
    }

    fn blocks(&self, blocks: &[BlockAt]) -> Answer {
        let (snapshot, mut all, mut bytes) = (self.lock().snapshot.clone(), Vec::new(), 0);
        for block in blocks.iter().take(FILES_PER_READ_MAX) {
            let hash = Hash(block.hash);
            let data = self.spool.get(hash).or_else(|| self.read(snapshot.as_ref()?, block));
            let data = data.or_else(|| self.history.block(hash)).unwrap_or_default();
            bytes += length(&data);
            if bytes > CHUNK_BYTES {
                break;
            }
            all.push(data.into());
        }
        Answer::Files(all)
    }

    fn read(&self, snapshot: &Snapshot, BlockAt { path, number, bytes, hash }: &BlockAt) -> Option<Vec<u8>> {
        let inode = snapshot.manifest.inode(path.as_bytes()).filter(|inode| inode.bytes > 0)?;
        let data = disk::read_block(&snapshot.top, path.as_bytes(), (*number, Hash(*hash)), *bytes);
        if data.is_none() && inode.block(*number) == Some(Hash(*hash)) {
            self.lock().outdated.insert(path.clone());
        }
        data
    }
}
