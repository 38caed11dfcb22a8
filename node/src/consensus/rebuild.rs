//! Taking the others' state where this node came to another one.
//!
//! It begins with the image of the last checkpoint that enough others have, and applies the log after it again. Where the log itself
//! is another one than theirs, the entry that records the difference makes a new checkpoint ([`Replica::marks`]), behind which it is
//! the same again; what lies before goes.
//!
//! **Invariant.** The state that is replaced and the one that takes its place have applied the same last entry, and nobody sees one
//! in between. What this node voted and promised stays.
//!
//! [`Replica::marks`]: super::Replica::marks

use super::checkpoints::digest;
use super::error::HandleError;
use super::types::Image;
use super::wire::{Answer, Bytes, EntryId, Frame, SnapshotImage};
use super::{Consensus, ConsensusError, SNAPSHOT_DEADLINE};
use stead_proto::codec;
use stead_proto::id::NodeId;
use stead_proto::limits::{RAFT_FRAME_BYTES_MAX, SNAPSHOT_BYTES_MAX};

/// Why the state is as it was. It may be tried again.
#[derive(Debug, thiserror::Error)]
pub enum RebuildError {
    /// Nobody can say which state is right, or nobody sends it.
    #[error(transparent)]
    Unvouched(#[from] HandleError),
    /// Nobody who has it sent it.
    #[error("nobody sent the image of entry {0}")]
    Unsent(u64),
    /// The log on this node does not reach back so far, or the mesh went on meanwhile.
    #[error("the log does not join the image of entry {0}")]
    Gap(u64),
    /// What was sent is no state.
    #[error("not a state: {0}")]
    Unusable(String),
    /// The store.
    #[error(transparent)]
    Store(#[from] ConsensusError),
}

impl Consensus {
    /// Replaces the state; the entry from which on the log was applied again.
    ///
    /// # Errors
    /// [`RebuildError`]; then nothing has changed.
    pub async fn rebuild(&self) -> Result<u64, RebuildError> {
        let Some(at) = self.checkpoints.reach().0 else {
            // So young a mesh has its whole log.
            self.replay(None, &self.founding)?;
            return Ok(0);
        };
        let (wanted, owners) = self.common_image(at).await?;
        let image = match self.checkpoints.latest().filter(|image| digest(image) == wanted) {
            Some(own) => own,
            None => self.fetch(at, wanted, owners).await?,
        };
        let content: SnapshotImage = codec::decode(&image, SNAPSHOT_BYTES_MAX).map_err(HandleError::from)?;
        let last = content.last.filter(|last| last.index == at).ok_or(RebuildError::Gap(at))?;
        self.replay(Some((last, image)), &content.state.0)?;
        self.forget_before(at).await;
        Ok(at)
    }

    /// From whoever has it.
    async fn fetch(&self, index: u64, wanted: [u8; 32], owners: Vec<NodeId>) -> Result<Image, RebuildError> {
        let frame =
            codec::encode(&Frame::Image { index }, RAFT_FRAME_BYTES_MAX).map_err(HandleError::from)?;
        for owner in owners {
            let answer = self.courier.call(owner.0, frame.clone(), SNAPSHOT_DEADLINE);
            let Ok(Ok(answer)) = tokio::time::timeout(SNAPSHOT_DEADLINE, answer).await else { continue };
            if let Ok(Answer::Image { image: Some(Bytes(image)) }) =
                codec::decode(&answer, SNAPSHOT_BYTES_MAX)
                && digest(&image) == wanted
            {
                return Ok(image);
            }
        }
        Err(RebuildError::Unsent(index))
    }

    /// Applies the log after a checkpoint to its state; without one, the whole log to the first state.
    fn replay(&self, checkpoint: Option<(EntryId, Image)>, state: &[u8]) -> Result<(), RebuildError> {
        // Held until it is done: nothing is applied meanwhile.
        let mut replica = self.replica.lock();
        let (latest, applied) = self.checkpoints.reach();
        let at = checkpoint.as_ref().map(|(last, _)| last.index);
        let from = at.unwrap_or_default();
        if latest != at || self.source.log.purged().map(|id| id.index) > at {
            return Err(RebuildError::Gap(from));
        }
        let mut commands = self.commands_after(from)?;
        commands.retain(|(index, _)| *index <= applied);
        replica.replay(from, state, &commands).map_err(RebuildError::Unusable)?;
        if let Some((last, image)) = checkpoint {
            self.checkpoints.correct(last, image);
        }
        Ok(())
    }

    /// The log before a checkpoint may be another one than the others', and must not come to a node that lags.
    async fn forget_before(&self, index: u64) {
        let mut metrics = self.source.metrics.clone();
        let _ = self.raft.trigger().snapshot().await;
        let taken =
            async { metrics.wait_for(|now| now.snapshot.is_some_and(|id| id.index >= index)).await.is_ok() };
        if tokio::time::timeout(SNAPSHOT_DEADLINE, taken).await.unwrap_or_default() {
            let _ = self.raft.trigger().purge_log(index).await;
        }
    }

    /// The image of the latest checkpoint, for whoever needs it.
    pub(super) fn show_image(&self, index: u64) -> Answer {
        let is_latest = self.checkpoints.reach().0 == Some(index);
        Answer::Image { image: self.checkpoints.latest().filter(|_| is_latest).map(Bytes) }
    }
}
