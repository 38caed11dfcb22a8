//! Replaces this node's state with its peers' state after the two have diverged.
//!
//! It restores the latest checkpoint image, as confirmed by enough peers, and replays the log after it. If
//! the log itself differs, the entry that records the divergence forces a new checkpoint
//! ([`Replica::forces_checkpoint`]). The logs are equal after that entry, and earlier entries are purged.
//!
//! **Invariant.** The old and the new state have the same last applied entry, and no intermediate state is
//! visible. Votes and promises are kept.
//!
//! [`Replica::forces_checkpoint`]: super::Replica::forces_checkpoint

use super::checkpoints::digest;
use super::error::HandleError;
use super::types::Image;
use super::wire::{Answer, Bytes, EntryId, Frame, SnapshotImage};
use super::{Consensus, ConsensusError, SNAPSHOT_DEADLINE};
use openraft::rt::WatchReceiver as _;
use stead_proto::codec;
use stead_proto::id::NodeId;
use stead_proto::limits::{RAFT_FRAME_BYTES_MAX, SNAPSHOT_BYTES_MAX};

/// The state is unchanged, and the reload can be retried.
#[derive(Debug, thiserror::Error)]
pub enum ReloadError {
    /// Too few peers agree on an image.
    #[error(transparent)]
    Unvouched(#[from] HandleError),
    #[error("no peer sent the snapshot at entry {0}")]
    Unsent(u64),
    /// The local log does not reach back that far, or there is a newer checkpoint.
    #[error("the log does not continue from the snapshot at entry {0}")]
    Gap(u64),
    #[error("invalid state: {0}")]
    Unusable(String),
    #[error(transparent)]
    Store(#[from] ConsensusError),
}

impl Consensus {
    /// Replaces the state and returns the index from which the log was replayed.
    ///
    /// # Errors
    /// [`ReloadError`]; then nothing has changed.
    pub async fn reload_state(&self) -> Result<u64, ReloadError> {
        let Some(at) = self.checkpoints.reach().0 else {
            // Before the first checkpoint the log is still complete.
            self.replay(None, &self.initial)?;
            return Ok(0);
        };
        let (wanted, owners) = self.common_image(at).await?;
        let image = match self.checkpoints.latest().filter(|image| digest(image) == wanted) {
            Some(own) => own,
            None => self.fetch(at, wanted, owners).await?,
        };
        let content: SnapshotImage = codec::decode(&image, SNAPSHOT_BYTES_MAX).map_err(HandleError::from)?;
        let last = content.last.filter(|last| last.index == at).ok_or(ReloadError::Gap(at))?;
        self.replay(Some((last, image)), &content.state.0)?;
        self.forget_before(at).await;
        Ok(at)
    }

    /// Fetches the image from any of `owners`.
    async fn fetch(&self, index: u64, wanted: [u8; 32], owners: Vec<NodeId>) -> Result<Image, ReloadError> {
        let frame =
            codec::encode(&Frame::Image { index }, RAFT_FRAME_BYTES_MAX).map_err(HandleError::from)?;
        for owner in owners {
            let answer = self.raft_client.call(owner.0, frame.clone(), SNAPSHOT_DEADLINE);
            let Ok(Ok(answer)) = tokio::time::timeout(SNAPSHOT_DEADLINE, answer).await else { continue };
            if let Ok(Answer::Image { image: Some(Bytes(image)) }) =
                codec::decode(&answer, SNAPSHOT_BYTES_MAX)
                && digest(&image) == wanted
            {
                return Ok(image);
            }
        }
        Err(ReloadError::Unsent(index))
    }

    /// Applies the log after a checkpoint to its state; without one, the whole log to the first state.
    fn replay(&self, checkpoint: Option<(EntryId, Image)>, state: &[u8]) -> Result<(), ReloadError> {
        // The lock prevents entries from being applied meanwhile.
        let mut replica = self.replica.lock();
        let (latest, applied) = self.checkpoints.reach();
        let at = checkpoint.as_ref().map(|(last, _)| last.index);
        let from = at.unwrap_or_default();
        if latest != at || self.source.log.purged().map(|id| id.index) > at {
            return Err(ReloadError::Gap(from));
        }
        let mut commands = self.commands_after(from)?;
        commands.retain(|(index, _)| *index <= applied);
        replica.replay(from, state, &commands).map_err(|error| ReloadError::Unusable(error.to_string()))?;
        if let Some((last, image)) = checkpoint {
            self.checkpoints.correct(last, image);
        }
        Ok(())
    }

    /// The log before the checkpoint may differ from the peers' logs, so it must never reach a lagging node.
    async fn forget_before(&self, index: u64) {
        let mut metrics = self.source.metrics.clone();
        let _ = self.raft.trigger().snapshot().await;
        let taken = async {
            metrics.wait_until(|now| now.snapshot.is_some_and(|id| id.index >= index)).await.is_ok()
        };
        if tokio::time::timeout(SNAPSHOT_DEADLINE, taken).await.unwrap_or_default() {
            let _ = self.raft.trigger().purge_log(index).await;
        }
    }

    /// Answers a request for the latest checkpoint's image.
    pub(super) fn show_image(&self, index: u64) -> Answer {
        let is_latest = self.checkpoints.reach().0 == Some(index);
        Answer::Image { image: self.checkpoints.latest().filter(|_| is_latest).map(Bytes) }
    }
}
