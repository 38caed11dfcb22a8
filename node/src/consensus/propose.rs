//! Proposes commands to the log.
//!
//! **Invariant.** An error other than [`ProposeError::Timeout`] and [`ProposeError::Stopped`] means that
//! the command is not, and will never be, in the log.

use super::Consensus;
use super::flusher::Disk;
use super::types::Command;
use crate::storage::Space;
use openraft::ServerState;
use openraft::errors::{ClientWriteError, ForwardReason, RaftError};
use openraft::rt::WatchReceiver as _;
use std::time::Duration;
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX;

/// Concurrent proposals.
pub(super) const PROPOSALS_MAX: usize = 64;
/// Limits the entries that a leader can accumulate while its followers take none.
const UNCOMMITTED_MAX: u64 = 1_024;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    #[error("this node is not the leader; {}", leader.map_or("no leader is known".into(), |node| format!("the leader is #{node}")))]
    NotLeader { leader: Option<u64> },
    /// **Outcome unknown**: the command may still be committed. Check the state before retrying.
    #[error("no majority answered in time: the change may or may not be committed")]
    Timeout,
    #[error("too many changes are waiting for a majority: try again later")]
    Busy,
    #[error("the disk is full: free some space and try again")]
    DiskFull,
    #[error("the command has {bytes} bytes, but the limit is {COMMAND_FRAME_BYTES_MAX}")]
    TooLong { bytes: usize },
    /// **Outcome unknown**, as after a timeout.
    #[error("consensus has stopped on this node: restart the agent")]
    Stopped,
}

impl Consensus {
    /// Proposes a command and waits until it is committed and applied locally. Returns its index and outcome.
    ///
    /// # Errors
    /// [`ProposeError`]; after a timeout the outcome is unknown.
    pub async fn propose(
        &self,
        command: Vec<u8>,
        deadline: Duration,
    ) -> Result<(u64, Vec<u8>), ProposeError> {
        if command.len() > COMMAND_FRAME_BYTES_MAX {
            return Err(ProposeError::TooLong { bytes: command.len() });
        }
        self.check_disk(command.len())?;
        self.check_backlog()?;
        let _permit = self.proposals.try_acquire().map_err(|_| ProposeError::Busy)?;
        // Wait while a membership change is being appended.
        let begun = tokio::time::Instant::now();
        let membership_lock = tokio::time::timeout(deadline, self.membership_lock.read()).await;
        let _membership_guard = membership_lock.map_err(|_| ProposeError::Busy)?;
        let write =
            tokio::time::timeout(deadline.saturating_sub(begun.elapsed()), self.write(Command(command)));
        write.await.map_err(|_| ProposeError::Timeout)?
    }

    async fn write(&self, command: Command) -> Result<(u64, Vec<u8>), ProposeError> {
        let mut metrics = self.source.metrics.clone();
        loop {
            let contact = metrics.borrow_watched().last_quorum_acked;
            let refusal = match self.raft.client_write(command.clone()).await {
                Ok(done) => {
                    // The outcome comes before the status shows the entry.
                    let _ = metrics.wait_until(|now| now.last_applied >= Some(done.log_id)).await;
                    return Ok((done.log_id.index, done.data.0));
                }
                Err(RaftError::APIError(ClientWriteError::ForwardToLeader(refusal))) => refusal,
                // Another leader may still have the entry.
                Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_))) => {
                    return Err(ProposeError::Timeout);
                }
                Err(_) => return Err(ProposeError::Stopped),
            };
            if refusal.reason != ForwardReason::LeaseExpired {
                let leader = refusal.leader_id.filter(|leader| ![self.me, super::FOUNDER].contains(leader));
                return Err(ProposeError::NotLeader { leader });
            }
            // openraft appends nothing until a majority answers again, or for the first time.
            let answered = metrics
                .wait_until(|now| now.last_quorum_acked != contact || now.state != ServerState::Leader);
            answered.await.map_err(|_| ProposeError::Stopped)?;
        }
    }

    fn check_disk(&self, bytes: usize) -> Result<(), ProposeError> {
        match *self.source.disk.borrow() {
            Disk::Failed => return Err(ProposeError::Stopped),
            Disk::Full => return Err(ProposeError::DiskFull),
            Disk::Ok => {}
        }
        match self.store.space(u64::try_from(bytes).unwrap_or(u64::MAX)) {
            Space::Ok => Ok(()),
            Space::Full => {
                self.flusher.maintain();
                Err(ProposeError::DiskFull)
            }
        }
    }

    fn check_backlog(&self) -> Result<(), ProposeError> {
        let metrics = self.source.metrics.borrow_watched();
        let applied = metrics.last_applied.map_or(0, |id| id.index);
        let waiting = metrics.last_log_index.unwrap_or(0).saturating_sub(applied);
        if waiting < UNCOMMITTED_MAX { Ok(()) } else { Err(ProposeError::Busy) }
    }
}
