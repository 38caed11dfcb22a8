//! Voting after a restore from an old image, when the log lacks entries that this node had acknowledged.
//!
//! **Invariant.** From then on this node votes only in later terms, and only for candidates whose log is at least as long as the
//! recorded one. So no leader is elected with its vote that lacks an entry which it once acknowledged.

use super::types::Vote;
use super::wire::EntryId;
use super::{Consensus, ConsensusError, NO_NODE};
use crate::storage::{Store, StoreError, Tree};
use openraft::raft::VoteRequest;
use openraft::rt::WatchReceiver as _;
use stead_proto::codec;

const FORGOTTEN_KEY: &str = "forgotten";

/// The first term in which this node may vote again, and the end of the log, (term, index), that it may have had.
type Forgotten = (u64, (u64, u64));

/// The end of the log that a candidate needs for this node's vote; (0, 0) if nothing was forgotten.
pub(super) fn read(store: &dyn Store, vote_term: u64) -> Result<(u64, u64), StoreError> {
    let Some(bytes) = store.get(Tree::Meta, FORGOTTEN_KEY.as_bytes())? else { return Ok((0, 0)) };
    let (since, end): Forgotten = codec::decode(&bytes, super::META_BYTES_MAX)
        .map_err(|error| StoreError::Lost { file: FORGOTTEN_KEY.into(), why: error.to_string() })?;
    // The record is written before the vote, and is valid only once the vote is stored too.
    Ok(if vote_term >= since { end } else { (0, 0) })
}

impl Consensus {
    /// The end of the log, (term, index), that this node has or had before a restore.
    #[must_use]
    pub fn known_log(&self) -> (u64, u64) {
        self.status().durable_log.unwrap_or_default().max(self.forgotten)
    }

    /// Records that entries up to `end` may be forgotten, and ends voting in terms up to `term`. Takes effect at the next start. Call it
    /// with a deadline.
    ///
    /// # Errors
    /// If the disk failed or consensus has stopped.
    pub async fn forget_up_to(&self, term: u64, end: (u64, u64)) -> Result<(), ConsensusError> {
        let forgotten: Forgotten = (term, end);
        let bytes = codec::encode(&forgotten, super::META_BYTES_MAX)
            .map_err(|error| ConsensusError::Stopped(error.to_string()))?;
        self.meta_put(FORGOTTEN_KEY, &bytes).await?;
        let ended = |error: String| ConsensusError::Stopped(error);
        loop {
            let last = self.source.data.borrow_watched().last_log;
            let vote = VoteRequest::new(Vote::new(term, NO_NODE), last);
            let answer = self.raft.vote(vote).await.map_err(|error| ended(error.to_string()))?;
            if answer.vote.leader_id.term >= term {
                return Ok(());
            }
            // Right after a start, openraft refuses votes until the lease of its last leader is over.
            tokio::time::sleep(self.timing.heartbeat).await;
        }
    }

    /// Whether a candidate whose log ends here may have this node's vote.
    pub(super) fn may_vote_for(&self, last: Option<&EntryId>) -> bool {
        last.map_or((0, 0), |id| (id.term, id.index)) >= self.forgotten
    }
}
