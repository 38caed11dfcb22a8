//! The Raft RPC client: sends openraft's requests to peers, each with a deadline.
//!
//! **Invariant.** openraft sees only answers that passed [`gate::answer`], and only votes with a grant signed
//! by the voter. A leader sends its election certificate before its first message to a peer, and again after
//! each failure. It also asks each follower for a grant, because nodes that join later may not know the
//! original voters. A failed connection is `Unreachable` and is retried after a pause; a late answer is
//! `Timeout`.

use super::elections::Elections;
use super::gate::{self, GateError, Sent};
use super::quorum_contact::QuorumContact;
use super::types::{LogId, NamedImage, Snapshot, TypeConfig, Vote};
use super::wire::{Answer, AppendAnswer, Ballot, EntryId, Frame, LogEntry, SnapshotImage};
use futures_util::future::BoxFuture;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{Backoff, RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{EmptyNode, OptionalSend};
use std::future::Future;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use stead_proto::codec::{self, CodecError};
use stead_proto::limits::{RAFT_FRAME_BYTES_MAX, SNAPSHOT_BYTES_MAX};

/// Pauses after an unreachable peer.
const PAUSES_MS: [u64; 5] = [20, 40, 80, 160, 200];

/// Sends Raft frames to other nodes.
pub trait RaftClient: Send + Sync + 'static {
    /// Sends `frame` to node `to` and returns its answer within `deadline`. Snapshots have at most
    /// [`SNAPSHOT_BYTES_MAX`] bytes, other frames at most [`RAFT_FRAME_BYTES_MAX`].
    fn call(
        &self,
        to: u64,
        frame: Vec<u8>,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Vec<u8>, RaftClientError>>;
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RaftClientError {
    /// No connection, or the peer refused.
    #[error("unreachable: {0}")]
    Unreachable(String),
    #[error("no answer in time")]
    Timeout,
}

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    RaftClient(#[from] RaftClientError),
    #[error("frame: {0}")]
    Codec(#[from] CodecError),
    #[error("answer refused: {0}")]
    Gate(#[from] GateError),
}

/// The highest vote that the agent accepted without a certificate. It belongs to a voter at a higher term.
#[derive(Debug, Default)]
pub(super) struct Admitted(Mutex<Option<Ballot>>);

impl Admitted {
    fn is(&self, ballot: Ballot) -> bool {
        let admitted = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        admitted.is_some_and(|admitted| (admitted.term, admitted.node) == (ballot.term, ballot.node))
    }

    pub(super) fn raise(&self, ballot: Ballot) {
        let mut admitted = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *admitted = Some(ballot).max(*admitted);
    }
}

pub(super) struct Peers {
    pub(super) me: u64,
    pub(super) raft_client: Arc<dyn RaftClient>,
    pub(super) contact: Arc<QuorumContact>,
    pub(super) admitted: Arc<Admitted>,
    pub(super) elections: Arc<Elections>,
}

pub(super) struct Peer {
    me: u64,
    to: u64,
    raft_client: Arc<dyn RaftClient>,
    contact: Arc<QuorumContact>,
    admitted: Arc<Admitted>,
    elections: Arc<Elections>,
    /// The ballot whose certificate this peer has accepted.
    shown: Option<Ballot>,
    /// The ballot for which this peer was asked for a grant.
    asked: Option<Ballot>,
}

impl RaftNetworkFactory<TypeConfig> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, _node: &EmptyNode) -> Peer {
        Peer {
            me: self.me,
            to: target,
            raft_client: self.raft_client.clone(),
            contact: self.contact.clone(),
            admitted: self.admitted.clone(),
            elections: self.elections.clone(),
            shown: None,
            asked: None,
        }
    }
}

impl Peer {
    async fn ask(&self, frame: Vec<u8>, sent: Sent, deadline: Duration) -> Result<Answer, Failure> {
        let answer = tokio::time::timeout(deadline, self.raft_client.call(self.to, frame, deadline)).await;
        let mut answer =
            codec::decode(&answer.map_err(|_| RaftClientError::Timeout)??, RAFT_FRAME_BYTES_MAX)?;
        let proven = |ballot| self.admitted.is(ballot) || self.elections.is_elected(ballot);
        gate::answer(sent, proven, &answer)
            .inspect_err(|error| tracing::debug!(peer = self.to, %error, "refused an answer"))?;
        gate::mask_own_vote(self.me, sent, &mut answer);
        Ok(answer)
    }

    /// Sends a leader's message, preceded by the election certificate if the peer may lack it.
    async fn lead(
        &mut self,
        ballot: Ballot,
        frame: Vec<u8>,
        sent: Sent,
        deadline: Duration,
    ) -> Result<Answer, Failure> {
        if self.shown.take() != Some(ballot) {
            self.show(ballot, deadline).await?;
        } else if sent.is_idle() && self.asked != Some(ballot) {
            self.asked = Some(ballot);
            self.show(ballot, deadline).await?;
        }
        let answer = self.ask(frame, sent, deadline).await?;
        self.shown = Some(ballot);
        Ok(answer)
    }

    async fn show(&self, ballot: Ballot, deadline: Duration) -> Result<(), Failure> {
        let unelected = GateError::Unelected { term: ballot.term, leader: ballot.node };
        let certificate = self.elections.certificate(ballot).ok_or(unelected)?;
        let proof = codec::encode(&Frame::Elected { ballot, certificate }, RAFT_FRAME_BYTES_MAX)?;
        if let Answer::Elected { grant: Some(grant) } = self.ask(proof, Sent::Elected, deadline).await? {
            self.elections.confirm(self.to, ballot, grant)?;
        }
        Ok(())
    }

    fn timeout(&self, action: RPCTypes, timeout: Duration) -> Timeout<TypeConfig> {
        Timeout { action, id: self.me, target: self.to, timeout }
    }

    fn rpc_error(&self, action: RPCTypes, deadline: Duration, failure: &Failure) -> RPCError<TypeConfig> {
        match failure {
            Failure::RaftClient(RaftClientError::Timeout) => self.timeout(action, deadline).into(),
            Failure::RaftClient(RaftClientError::Unreachable(_)) | Failure::Codec(_) | Failure::Gate(_) => {
                Unreachable::new(failure).into()
            }
        }
    }
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = NamedImage;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let (deadline, action) = (option.hard_ttl(), RPCTypes::AppendEntries);
        let ballot = Ballot::from(&rpc.vote);
        let prev = rpc.prev_log_id.as_ref().map(EntryId::from);
        let entries: Vec<LogEntry> = rpc.entries.into_iter().map(LogEntry::from).collect();
        let last = entries.last().map(|entry| entry.id).or(prev);
        let sent = Sent::Append { ballot, prev, last };
        let commit = rpc.leader_commit.as_ref().map(EntryId::from);
        let frame = Frame::Append { ballot, prev, entries, commit };
        let frame = codec::encode(&frame, RAFT_FRAME_BYTES_MAX)
            .map_err(|error| self.rpc_error(action, deadline, &error.into()))?;
        let sent_at = self.contact.now();
        let answer = self.lead(ballot, frame, sent, deadline).await;
        let answer = match answer.map_err(|failure| self.rpc_error(action, deadline, &failure))? {
            Answer::Append(answer) => answer,
            Answer::Vote { .. }
            | Answer::Snapshot { .. }
            | Answer::Elected { .. }
            | Answer::Vouch { .. }
            | Answer::Image { .. } => {
                return Err(self.rpc_error(action, deadline, &GateError::Mismatch.into()));
            }
        };
        if !matches!(answer, AppendAnswer::Higher(_)) {
            let learned = commit.min(last).filter(|_| answer == AppendAnswer::Success);
            self.contact.record(self.to, ballot, sent_at, learned.map(|id| id.index));
        }
        match (answer, prev) {
            (AppendAnswer::Success, _) => Ok(Ok(last.map(LogId::from))),
            (AppendAnswer::UpTo(id), _) => Ok(Ok(id.map(LogId::from))),
            (AppendAnswer::Higher(ballot), _) => Ok(Err(AppendError::HigherVote(ballot.into()))),
            (AppendAnswer::Conflict, Some(prev)) => {
                Ok(Err(AppendError::Conflict { log_id: prev.into(), hint: None }))
            }
            (AppendAnswer::Conflict, None) => {
                Err(self.rpc_error(action, deadline, &GateError::Mismatch.into()))
            }
        }
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let (deadline, action) = (option.hard_ttl(), RPCTypes::Vote);
        let ballot = Ballot::from(&rpc.vote);
        let mine = rpc.last_log_id.as_ref().map(EntryId::from);
        self.elections.start_candidacy(ballot, mine);
        let frame = Frame::Vote { ballot, last: mine };
        let frame = codec::encode(&frame, RAFT_FRAME_BYTES_MAX)
            .map_err(|error| self.rpc_error(action, deadline, &error.into()))?;
        match self.ask(frame, Sent::Vote(ballot), deadline).await {
            Ok(Answer::Vote { ballot, granted, last, grant }) => {
                if granted {
                    let collected = self.elections.collect(self.to, ballot, mine, grant);
                    collected.map_err(|error| self.rpc_error(action, deadline, &error.into()))?;
                }
                Ok(VoteResponse::new(Vote::from(ballot), last.map(LogId::from), granted))
            }
            Ok(
                Answer::Append(_)
                | Answer::Snapshot { .. }
                | Answer::Elected { .. }
                | Answer::Vouch { .. }
                | Answer::Image { .. },
            ) => Err(self.rpc_error(action, deadline, &GateError::Mismatch.into())),
            Err(failure) => Err(self.rpc_error(action, deadline, &failure)),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let deadline = option.hard_ttl();
        let ballot = Ballot::from(&vote);
        let unusable = |failure: Failure| StreamingError::Unreachable(Unreachable::new(&failure));
        let NamedImage { name, bytes } = snapshot.snapshot;
        let image: SnapshotImage =
            codec::decode(&bytes, SNAPSHOT_BYTES_MAX).map_err(|error| unusable(error.into()))?;
        let frame = Frame::Snapshot { ballot, name, image };
        let frame = codec::encode(&frame, SNAPSHOT_BYTES_MAX).map_err(|error| unusable(error.into()))?;
        let answer = tokio::select! {
            answer = self.lead(ballot, frame, Sent::Snapshot(ballot), deadline) => answer,
            closed = cancel => return Err(closed.into()),
        };
        match answer {
            Ok(Answer::Snapshot { ballot }) => Ok(SnapshotResponse::new(ballot.into())),
            Ok(
                Answer::Append(_)
                | Answer::Vote { .. }
                | Answer::Elected { .. }
                | Answer::Vouch { .. }
                | Answer::Image { .. },
            ) => Err(unusable(GateError::Mismatch.into())),
            Err(Failure::RaftClient(RaftClientError::Timeout)) => {
                Err(self.timeout(RPCTypes::InstallSnapshot, deadline).into())
            }
            Err(failure) => Err(unusable(failure)),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        let last = PAUSES_MS.last().copied();
        Some(Backoff::new(PAUSES_MS.into_iter().chain(last.into_iter().cycle()).map(Duration::from_millis)))
    }
}

impl From<AppendResult<TypeConfig>> for AppendAnswer {
    fn from(result: AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::Higher(Ballot::from(&vote)),
        }
    }
}
