//! openraft's state machine: a [`Replica`] and its snapshots.
//!
//! The state is in memory. The disk holds the latest snapshot and the log after it.
//!
//! **Invariant.** A snapshot is the image of a [checkpoint](Checkpoints), and is durable before openraft
//! learns of it. A full disk delays a snapshot but never fails it.

use super::checkpoints::{self, Checkpoints};
use super::gate::snapshot_name;
use super::types::{
    Command, Entry, Image, LogId, NamedImage, Outcome, SharedReplica, Snapshot, SnapshotMeta,
    StoredMembership, TypeConfig,
};
use super::wire::SnapshotImage;
use crate::consensus::ReplicaError;
use crate::storage::{Store, StoreError};
use futures_util::{Stream, TryStreamExt as _};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use stead_proto::codec;
use stead_proto::limits::SNAPSHOT_BYTES_MAX;

const RETRY_EVERY: Duration = Duration::from_millis(200);

pub(super) type Raft = openraft::Raft<TypeConfig, Machine>;

pub(super) struct Machine {
    replica: SharedReplica,
    store: Arc<dyn Store>,
    checkpoints: Checkpoints,
    last: Option<LogId>,
    membership: StoredMembership,
}

/// Writes one snapshot.
pub(super) struct Builder {
    image: Result<Image, codec::CodecError>,
    store: Arc<dyn Store>,
}

impl Machine {
    /// Restores the state from the latest snapshot.
    pub(super) fn open(
        store: Arc<dyn Store>,
        replica: SharedReplica,
        checkpoints: Checkpoints,
    ) -> Result<Self, StoreError> {
        let (last, membership) = (None, StoredMembership::default());
        let mut machine = Self { replica, store, checkpoints, last, membership };
        if let Some((name, bytes)) = machine.store.snapshot()? {
            let image = decode(&bytes).map_err(|error| StoreError::unreadable(&name, &error))?;
            let lost = |why: String| StoreError::Lost { file: name.clone().into(), why };
            machine.adopt(&image, &bytes).map_err(|error| lost(error.to_string()))?;
        }
        Ok(machine)
    }

    /// The index of the last entry that is part of the state.
    pub(super) fn last_index(&self) -> Option<u64> {
        self.last.map(|id| id.index)
    }

    fn adopt(&mut self, image: &SnapshotImage, bytes: &[u8]) -> Result<(), ReplicaError> {
        let index = image.last.map_or(0, |id| id.index);
        self.replica.lock().restore(index, &image.state.0)?;
        if let Some(last) = image.last {
            self.checkpoints.adopt(last, bytes.to_vec());
        }
        let meta = image.meta();
        (self.last, self.membership) = (meta.last_log_id, meta.last_membership);
        Ok(())
    }

    fn apply_entry(&mut self, entry: Entry) -> Outcome {
        let mut replica = self.replica.lock();
        let (mut command_bytes, mut marks) = (0, false);
        let outcome = match entry.payload {
            EntryPayload::Blank => Vec::new(),
            EntryPayload::Normal(Command(bytes)) => {
                (command_bytes, marks) = (bytes.len(), replica.forces_checkpoint(&bytes));
                replica.apply(entry.log_id.index, &bytes)
            }
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
                Vec::new()
            }
        };
        self.last = Some(entry.log_id);
        let grown = if marks { usize::MAX } else { command_bytes };
        self.checkpoints.applied(entry.log_id, grown, &self.membership, || replica.snapshot());
        Outcome(outcome)
    }
}

fn decode(bytes: &[u8]) -> Result<SnapshotImage, codec::CodecError> {
    codec::decode(bytes, SNAPSHOT_BYTES_MAX)
}

/// Stores a snapshot, waiting for disk space if necessary.
async fn store_snapshot(store: &Arc<dyn Store>, name: &str, image: Image) -> io::Result<()> {
    let image = Arc::new(image);
    loop {
        let (store, name, bytes) = (store.clone(), name.to_owned(), image.clone());
        let put = match store.virtual_delay() {
            Some(delay) => {
                tokio::time::sleep(delay).await;
                Ok(store.put_snapshot(&name, &bytes))
            }
            None => tokio::task::spawn_blocking(move || store.put_snapshot(&name, &bytes)).await,
        };
        match put {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) if error.is_full() => {
                tracing::warn!(%error, "cannot write a snapshot until disk space is freed");
                tokio::time::sleep(RETRY_EVERY).await;
            }
            Ok(Err(error)) => return Err(io::Error::other(error)),
            Err(error) => return Err(io::Error::other(error)),
        }
    }
}

fn nonce() -> u128 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_nanos())
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotData = NamedImage;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.last, self.membership.clone()))
    }

    async fn apply<Entries>(&mut self, mut entries: Entries) -> io::Result<()>
    where
        Entries: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let outcome = self.apply_entry(entry);
            if let Some(responder) = responder {
                responder.send(outcome);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        // openraft may ask for a snapshot before the first checkpoint.
        let between = || checkpoints::between(self.last, &self.membership, &self.replica);
        let image = self.checkpoints.latest().map_or_else(between, Ok);
        Builder { image, store: self.store.clone() }
    }

    async fn install_snapshot(&mut self, _meta: &SnapshotMeta, snapshot: NamedImage) -> io::Result<()> {
        let image = decode(&snapshot.bytes).map_err(io::Error::other)?;
        self.adopt(&image, &snapshot.bytes).map_err(io::Error::other)?;
        store_snapshot(&self.store, &snapshot.name, snapshot.bytes).await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let Some((name, bytes)) = self.store.snapshot().map_err(io::Error::other)? else { return Ok(None) };
        let image = decode(&bytes).map_err(io::Error::other)?;
        Ok(Some(Snapshot { meta: image.meta(), snapshot: NamedImage { name, bytes } }))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = NamedImage;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let bytes = self.image.clone().map_err(io::Error::other)?;
        let image = decode(&bytes).map_err(io::Error::other)?;
        let name = snapshot_name(image.last.map_or(0, |id| id.index), nonce());
        store_snapshot(&self.store, &name, bytes.clone()).await?;
        Ok(Snapshot { meta: image.meta(), snapshot: NamedImage { name, bytes } })
    }
}
