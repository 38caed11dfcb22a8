//! The local status of consensus, available without network calls.

use super::flusher::Disk;
use super::log_store::LogStore;
use super::quorum_contact::QuorumContact;
use super::types::{Metrics, TypeConfig, Watch};
use super::wire::{Ballot, EntryId};
use openraft::ServerState;
use openraft::metrics::RaftDataMetrics;
use openraft::rt::WatchReceiver as _;
use std::collections::BTreeSet;
use std::sync::Arc;
use stead_proto::time::Span;
use tokio::sync::watch;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Follows without a vote.
    Learner,
    Follower,
    Candidate,
    /// Was elected. [`super::Consensus::is_fresh_leader`] checks whether it still leads.
    Leader,
    /// Only a process restart resumes consensus.
    Stopped,
}

/// Log positions are (term, index).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    pub term: u64,
    pub role: Role,
    /// The elected leader of the current term, as far as known.
    pub leader: Option<u64>,
    pub last_log: Option<(u64, u64)>,
    /// The last entry that is on the disk.
    pub durable_log: Option<(u64, u64)>,
    /// The term of the vote that is on the disk.
    pub vote_term: u64,
    /// The node that the durable vote is for.
    pub vote_for: u64,
    /// The index of the last applied entry.
    pub applied: Option<u64>,
    /// On a leader: milliseconds since the last message was *sent* that a majority has answered.
    pub quorum_acked_ms_ago: Option<u64>,
    /// The nodes that vote; during a change, those of both sets.
    pub voters: BTreeSet<u64>,
    pub learners: BTreeSet<u64>,
    /// Whether a joint membership is in effect, which needs a majority of both voter sets.
    pub joint: bool,
    pub disk: Disk,
}

/// Where a status comes from.
#[derive(Clone)]
pub(super) struct Source {
    pub(super) me: u64,
    pub(super) metrics: Watch<Metrics>,
    pub(super) data: Watch<RaftDataMetrics<TypeConfig>>,
    pub(super) disk: watch::Receiver<Disk>,
    pub(super) log: LogStore,
    pub(super) contact: Arc<QuorumContact>,
}

impl Source {
    pub(super) fn status(&self) -> Status {
        let mut status = self.stable_status();
        status.quorum_acked_ms_ago = self.contact_age().map(Span::as_ms);
        status
    }

    /// The status without its time-dependent field.
    pub(super) fn stable_status(&self) -> Status {
        let last_log = self.data.borrow_watched().last_log.as_ref().map(EntryId::from).map(EntryId::position);
        let (vote_term, vote_for) = self.log.durable_vote();
        let metrics = self.metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        Status {
            term: metrics.current_term,
            role: role(&metrics),
            leader: metrics.current_leader.filter(|leader| *leader != super::FOUNDER),
            last_log,
            durable_log: self.log.last_durable().map(EntryId::position),
            vote_term,
            vote_for,
            applied: metrics.last_applied.map(|id| id.index),
            quorum_acked_ms_ago: None,
            voters: membership.voter_ids().collect(),
            learners: membership.non_write_voter_ids().collect(),
            joint: membership.get_joint_config().len() > 1,
            disk: *self.disk.borrow(),
        }
    }

    /// This node's vote.
    pub(super) fn ballot(&self) -> Ballot {
        Ballot::from(&self.metrics.borrow_watched().vote)
    }

    /// On a leader: how long ago the last message was sent that a majority has answered.
    pub(super) fn contact_age(&self) -> Option<Span> {
        let (ballot, voters) = {
            let metrics = self.metrics.borrow_watched();
            let ballot = Ballot::from(&metrics.vote);
            let leads = role(&metrics) == Role::Leader && ballot.committed && ballot.node == self.me;
            if !leads {
                return None;
            }
            (ballot, metrics.membership_config.membership().get_joint_config().clone())
        };
        let now = self.contact.now();
        Some(now.since(self.contact.of_majority(self.me, ballot, &voters, now)?))
    }
}

fn role(metrics: &Metrics) -> Role {
    if metrics.running_state.is_err() {
        return Role::Stopped;
    }
    match metrics.state {
        ServerState::Learner => Role::Learner,
        ServerState::Follower => Role::Follower,
        ServerState::Candidate => Role::Candidate,
        ServerState::Leader => Role::Leader,
        ServerState::Shutdown => Role::Stopped,
    }
}
