//! Checkpoints: state images that all nodes take at the same log entries, so that they can confirm each
//! other's snapshots.
//!
//! A snapshot replaces a node's whole state, trusted keys included, and carries no proof of its own. But
//! equal logs give equal states: at each checkpoint every node builds the same bytes and remembers their
//! SHA-256. A leader sends only such images, and the receiver asks other nodes for the digest before it
//! accepts one (`snapshot_check`).
//!
//! **Invariant.** The position of the next checkpoint depends only on the entries since the last one. An
//! image installed from a peer also counts as a checkpoint.

use super::Compaction;
use super::flusher::Flusher;
use super::types::{Image, LogId, SharedReplica, StoredMembership};
use super::wire::{EntryId, SnapshotImage};
use crate::storage::{Op, Store, StoreError, Tree};
use sha2::{Digest, Sha256};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use stead_proto::codec;
use stead_proto::limits::SNAPSHOT_BYTES_MAX;

/// Checkpoints between two snapshots of a node, so that a snapshot is never much older than the log.
const BETWEEN_SNAPSHOTS: u64 = 4;
/// The number of digests kept: enough for the last four snapshots.
const DIGESTS_MAX: usize = 16;
const KEY: &[u8] = b"consensus/checkpoints";

/// The index of a checkpoint, and the SHA-256 of its image.
type CheckpointDigest = (u64, [u8; 32]);

/// Clones share their data.
#[derive(Clone)]
pub(super) struct Checkpoints {
    entries: u64,
    bytes: u64,
    flusher: Flusher,
    known: Arc<Mutex<Known>>,
}

#[derive(Default)]
struct Known {
    latest: Option<(EntryId, Image)>,
    /// The last entry that was applied.
    applied: u64,
    bytes_since: u64,
    digests: VecDeque<CheckpointDigest>,
}

impl Checkpoints {
    /// Loads the stored digests.
    pub(super) fn open(
        store: &dyn Store,
        flusher: Flusher,
        compaction: Compaction,
    ) -> Result<Self, StoreError> {
        let digests = match store.get(Tree::Meta, KEY)? {
            None => VecDeque::new(),
            // If they are lost, peers only have to wait for a later snapshot.
            Some(bytes) => codec::decode(&bytes, super::META_BYTES_MAX).unwrap_or_else(|error| {
                tracing::warn!(%error, "cannot read the list of snapshots");
                VecDeque::new()
            }),
        };
        let known = Arc::new(Mutex::new(Known { digests, ..Known::default() }));
        let (entries, bytes) = (compaction.entries / BETWEEN_SNAPSHOTS, compaction.bytes / BETWEEN_SNAPSHOTS);
        Ok(Self { entries: entries.max(1), bytes: bytes.max(1), flusher, known })
    }

    /// Counts an applied entry and takes a checkpoint if one is due. `usize::MAX` bytes force one.
    pub(super) fn applied(
        &self,
        last: LogId,
        command_bytes: usize,
        membership: &StoredMembership,
        state: impl FnOnce() -> Vec<u8>,
    ) {
        let mut known = self.lock();
        known.applied = last.index;
        known.bytes_since =
            known.bytes_since.saturating_add(u64::try_from(command_bytes).unwrap_or(u64::MAX));
        let since = known.latest.as_ref().map_or(0, |(id, _)| id.index);
        if last.index.saturating_sub(since) < self.entries && known.bytes_since < self.bytes {
            return;
        }
        let image = SnapshotImage::new(Some(last), membership, state());
        match codec::encode(&image, SNAPSHOT_BYTES_MAX) {
            Ok(bytes) => self.take(&mut known, EntryId::from(&last), bytes),
            Err(error) => tracing::error!(%error, "the state has grown too large for a snapshot"),
        }
    }

    /// Adopts the checkpoint from which the state was restored.
    pub(super) fn adopt(&self, last: EntryId, image: Image) {
        let mut known = self.lock();
        known.applied = last.index;
        self.take(&mut known, last, image);
    }

    /// Replaces this node's latest image with the peers' image.
    pub(super) fn correct(&self, last: EntryId, image: Image) {
        let mut known = self.lock();
        let bytes_since = known.bytes_since;
        self.take(&mut known, last, image);
        known.bytes_since = bytes_since;
    }

    /// The indexes of the latest checkpoint and of the last applied entry.
    pub(super) fn reach(&self) -> (Option<u64>, u64) {
        let known = self.lock();
        (known.latest.as_ref().map(|(id, _)| id.index), known.applied)
    }

    fn take(&self, known: &mut Known, last: EntryId, image: Image) {
        let new = (last.index, digest(&image));
        (known.latest, known.bytes_since) = (Some((last, image)), 0);
        // After a restart the digest is already stored.
        if known.digests.contains(&new) {
            return;
        }
        known.digests.retain(|(index, _)| *index != last.index);
        known.digests.push_back(new);
        while known.digests.len() > DIGESTS_MAX {
            known.digests.pop_front();
        }
        let Ok(bytes) = codec::encode(&known.digests, super::META_BYTES_MAX) else { return };
        // Digests lost in a crash are recomputed from the log.
        self.flusher.keep(Op::Put(Tree::Meta, KEY.to_vec(), bytes), "the list of checkpoints");
    }

    pub(super) fn latest(&self) -> Option<Image> {
        self.lock().latest.as_ref().map(|(_, image)| image.clone())
    }

    /// The SHA-256 of this node's own image at this checkpoint, if it remembers one.
    pub(super) fn digest_at(&self, index: u64) -> Option<[u8; 32]> {
        self.lock().digests.iter().find(|(at, _)| *at == index).map(|(_, digest)| *digest)
    }

    fn lock(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) fn digest(image: &[u8]) -> [u8; 32] {
    Sha256::digest(image).into()
}

/// The image of the current state, for a new mesh that has no checkpoint yet.
pub(super) fn between(
    last: Option<LogId>,
    membership: &StoredMembership,
    replica: &SharedReplica,
) -> Result<Image, codec::CodecError> {
    let state = replica.lock().snapshot();
    codec::encode(&SnapshotImage::new(last, membership, state), SNAPSHOT_BYTES_MAX)
}
