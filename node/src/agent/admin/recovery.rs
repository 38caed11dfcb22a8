//! This node's part in a recovery (`stead_proto::recovery`): the command is stored on receipt and executed at
//! the next start.
//!
//! **Invariant.** Only an admin's signature authorises a recovery, whichever host delivers it. The command is
//! durable before the agent exits. A node that the recovery removed never joins again.

use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use stead_proto::admin::{Answer, Status};
use stead_proto::codec;
use stead_proto::command::{Command, Refusal};
use stead_proto::id::{ClusterId, NodeId};
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX;
use stead_proto::memory::{Memories, Memory, RecentStates};
use stead_proto::order::{Act, Order};
use stead_proto::recovery::{LogSummary, Part, Recovery};
use stead_proto::sign::Signed;
use stead_proto::state::State;

use super::{Admin, unavailable};
use crate::agent::error::{AgentError, RejoinSteps};
use crate::agent::peers::state_sync::MEMORIES_KEY;
use crate::base::clock;
use crate::base::config::Config;
use crate::consensus::{
    ConsensusError, LogRecovery, LogRecoveryOutcome, has_begun, is_log_recovered, regroup,
};
use crate::storage::{Op, Store, StoreError, Tree};

/// The metadata key of the recovery command.
const RECOVERY_KEY: &str = "recovery";
const KEEP_DEADLINE: Duration = Duration::from_secs(5);

#[derive(Serialize, Deserialize)]
struct StoredRecovery {
    order: Signed<Order>,
    /// Whether only this node could hold an endpoint when the command arrived.
    alone: bool,
    /// The names of the admin and the recovery node, for error messages.
    by: String,
    heir: String,
    /// When the command arrived, by this node's clock.
    told_unix_ms: u64,
}

impl Admin {
    /// Summarises this node's log for `stead recover`.
    pub(crate) fn log_summary(&self) -> Answer {
        match self.summarize_log() {
            Ok((remains, _)) => Answer::Remains(remains),
            Err(error) => unavailable(error.to_string()),
        }
    }

    /// The log's summary, and the state after applying all entries, committed or not.
    fn summarize_log(&self) -> Result<(LogSummary, State), ConsensusError> {
        let status = self.consensus.status();
        let mut state = State::clone(&self.state.borrow());
        let mut digests = vec![(state.applied, state.digest)];
        for (index, command) in self.consensus.commands_after(state.applied)? {
            state.apply(index, &command);
            digests.push((index, state.digest));
        }
        let last = status.durable_log.unwrap_or_default();
        Ok((LogSummary { node: self.me, term: status.vote_term, last, digests }, state))
    }

    /// Handles an admin's command to continue without a majority of the voters.
    pub(crate) async fn recover(&self, signed: Signed<Order>) -> Answer {
        let state = self.state.borrow().clone();
        let recovery = match state.recovery_in(&signed) {
            Ok(recovery) => recovery,
            Err(refusal) => return Answer::Refused(refusal),
        };
        let part = recovery.part_of(self.me);
        let checked = match part {
            Part::Heir => self.check_recovery_node(&recovery, &signed).await,
            Part::Follower | Part::Lost => self.check_was_done(&recovery).await,
        };
        if let Err(answer) = checked {
            return answer;
        }
        let by = state.operators.get(&signed.claimed_signer()).map(|admin| admin.name.to_string());
        let kept = StoredRecovery {
            order: signed,
            alone: state.config.pair == Some(self.me),
            by: by.unwrap_or_default(),
            heir: state.name_of(recovery.heir),
            told_unix_ms: clock::unix_ms(),
        };
        let Ok(bytes) = codec::encode(&kept, COMMAND_FRAME_BYTES_MAX) else {
            return unavailable("the recovery command is too long".into());
        };
        match tokio::time::timeout(KEEP_DEADLINE, self.consensus.meta_put(RECOVERY_KEY, &bytes)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => return unavailable(error.to_string()),
            Err(_) => {
                return unavailable(
                    "timed out storing the recovery command: check whether the disk is full".into(),
                );
            }
        }
        tracing::warn!(?part, heir = %recovery.heir, lost = ?recovery.lost, "an admin started a recovery of this mesh");
        // If the queue is full, the agent is already exiting.
        let _ = self.recoveries.try_send(part);
        Answer::Recovers(part)
    }

    /// Rejects the replay of a recovery command that was never executed.
    async fn check_was_done(&self, recovery: &Recovery) -> Result<(), Answer> {
        let kept = self.consensus.meta_get(MEMORIES_KEY).map_err(|error| unavailable(error.to_string()))?;
        let kept = kept.map(|bytes| codec::decode::<Memories>(&bytes, COMMAND_FRAME_BYTES_MAX));
        let kept = kept.and_then(Result::ok).and_then(|memories| memories.of(recovery.heir));
        // The recovery node's latest report may not be stored yet.
        let shown = if let Answer::Status(status) = self.status().await {
            shown_by(recovery.heir, &status)
        } else {
            None
        };
        if kept.into_iter().chain(shown).any(|heir| recovery.is_void(&heir)) {
            let why = "this recovery was never carried out: the mesh, including the recovery node, has \
                 continued without it";
            return Err(Answer::Refused(Refusal::Forbidden(why.into())));
        }
        Ok(())
    }

    async fn check_recovery_node(&self, recovery: &Recovery, signed: &Signed<Order>) -> Result<(), Answer> {
        if matches!(self.status().await, Answer::Status(status) if status.leader_fresh) {
            return Err(unavailable(
                "most voters answer, so no recovery is needed: the mesh can still accept changes and \
                 remove nodes"
                    .into(),
            ));
        }
        let (remains, state) = self.summarize_log().map_err(|error| unavailable(error.to_string()))?;
        if remains.last != recovery.last {
            let why = "the log has changed since this command was signed: run `stead recover` again";
            return Err(Answer::Refused(Refusal::Forbidden(why.into())));
        }
        state.check_order_at(recovery.index(), signed).map_err(Answer::Refused)
    }
}

fn shown_by(node: NodeId, status: &Status) -> Option<Memory> {
    let peer = status.peers.iter().find(|peer| peer.node == node)?;
    let (_, report) = peer.report.as_ref()?;
    Some(Memory::of(report, &RecentStates::from(&status.state)))
}

/// Executes a stored recovery command if necessary. On a follower, returns the recovery, which overrides the
/// state until the log contains it.
pub(crate) fn resume(
    store: &dyn Store,
    config: &Config,
    cluster: ClusterId,
    me: NodeId,
) -> Result<Option<Recovery>, AgentError> {
    let Some(bytes) = store.get(Tree::Meta, RECOVERY_KEY.as_bytes()).map_err(failed)? else {
        return Ok(None);
    };
    let StoredRecovery { order, alone, by, heir, told_unix_ms } =
        codec::decode(&bytes, COMMAND_FRAME_BYTES_MAX)
            .map_err(|source| AgentError::Fact { key: RECOVERY_KEY.into(), source })?;
    // The command was verified before it was stored.
    let Ok(Order { act: Act::Recover(recovery), .. }) = order.verify(cluster) else { return Ok(None) };
    match recovery.part_of(me) {
        Part::Follower => Ok(Some(*recovery)),
        Part::Lost => Err(AgentError::GivenUp { by, heir, rejoin_steps: RejoinSteps::of(config) }),
        Part::Heir
            if !Recovery::may_begin(told_unix_ms, clock::unix_ms())
                && !has_begun(store, recovery.last).map_err(failed)? =>
        {
            tracing::warn!(
                "the recovery has expired, because this agent was started too late. If the other servers are still lost, run `stead \
                  recover` again"
            );
            forget(store).map_err(failed)?;
            Ok(None)
        }
        Part::Heir => {
            if !alone && !is_log_recovered(store, recovery.last).map_err(failed)? {
                forget_promises(config)?;
            }
            let command = codec::encode(&Command::Order(order), COMMAND_FRAME_BYTES_MAX).unwrap_or_default();
            let how = LogRecovery {
                me: me.0,
                last: recovery.last,
                term: recovery.term,
                lost: recovery.lost.iter().map(|node| node.0).collect(),
                command,
            };
            match regroup(store, &how).map_err(failed)? {
                LogRecoveryOutcome::Now => tracing::warn!(
                    index = recovery.index(),
                    "recovery: this node continues as the only voter"
                ),
                LogRecoveryOutcome::Before => {}
                LogRecoveryOutcome::Overtaken => {
                    tracing::warn!("the mesh worked again before the recovery, so the recovery is ignored");
                    forget(store).map_err(failed)?;
                }
            }
            Ok(None)
        }
    }
}

/// Deletes an obsolete command, which only an attacker could still use.
fn forget(store: &dyn Store) -> Result<(), StoreError> {
    store.write(&[Op::Remove(Tree::Meta, RECOVERY_KEY.into())])?;
    store.sync()
}

/// Deletes the lease records. As after a reboot, this node then grants no lease until all old leases have
/// expired.
fn forget_promises(config: &Config) -> Result<(), AgentError> {
    let path: PathBuf = config.run_dir.join(crate::agent::records_file::NAME);
    match std::fs::remove_file(&path) {
        Err(source) if source.kind() != std::io::ErrorKind::NotFound => {
            Err(AgentError::File { path, source })
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

fn failed(error: StoreError) -> AgentError {
    ConsensusError::Store(error).into()
}
