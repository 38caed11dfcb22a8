//! Passes peers' frames to openraft.
//!
//! **Invariant.** Every frame passes the gate first. Entries and snapshots are accepted only if the disk has
//! space. A candidate cannot depose a leader that is in recent contact with a majority.

use super::Consensus;
use super::error::HandleError;
use super::gate::{self, GateError};
use super::membership_rules::MembershipCheck;
use super::types::{Entry, LogId, NamedImage, Snapshot, StoredMembership, TypeConfig, Vote};
use super::wire::{Answer, AppendAnswer, Ballot, EntryId, Frame, LogEntry, SnapshotImage};
use crate::storage::Space;
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use std::collections::BTreeSet;
use std::sync::PoisonError;
use stead_proto::codec::{self, CodecError};
use stead_proto::election::ElectionCertificate;
use stead_proto::id::NodeId;
use stead_proto::limits::{RAFT_FRAME_BYTES_MAX, SNAPSHOT_BYTES_MAX};
use stead_proto::time::Span;

/// Concurrent requests; each peer has one or two.
pub(super) const REQUESTS_MAX: usize = 64;

impl Consensus {
    /// Answers a frame that arrived on an authenticated connection from node `from`.
    ///
    /// # Errors
    /// [`HandleError`]: tell the peer nothing but that it failed; [`HandleError::Gate`],
    /// [`HandleError::Certificate`] and [`HandleError::Unreadable`] are evidence against it.
    pub async fn handle(&self, from: u64, frame: &[u8]) -> Result<Vec<u8>, HandleError> {
        let _permit = self.requests.try_acquire().map_err(|_| HandleError::Busy)?;
        let frame_decoded: Frame = codec::decode(frame, SNAPSHOT_BYTES_MAX)?;
        let is_snapshot = matches!(frame_decoded, Frame::Snapshot { .. });
        if !is_snapshot && frame.len() > RAFT_FRAME_BYTES_MAX {
            return Err(CodecError::TooLong { bytes: frame.len(), bytes_max: RAFT_FRAME_BYTES_MAX }.into());
        }
        let leads = matches!(frame_decoded, Frame::Append { .. } | Frame::Snapshot { .. });
        if leads && self.rejected_leaders.read().unwrap_or_else(PoisonError::into_inner).contains(&from) {
            return Err(GateError::LeaderRejected { leader: from }.into());
        }
        gate::request(
            from,
            self.terms.plausible(),
            |ballot| self.elections.is_elected(ballot),
            &frame_decoded,
        )
        .inspect_err(
            |error| tracing::warn!(peer = from, %error, "refused a Raft message from another server"),
        )?;
        let deadline = if is_snapshot { super::SNAPSHOT_DEADLINE } else { self.timing.election_timeout };
        let answer = tokio::time::timeout(deadline, self.pass(frame_decoded, frame.len()));
        let answer = answer.await.map_err(|_| HandleError::Timeout)??;
        let bytes_max =
            if matches!(answer, Answer::Image { .. }) { SNAPSHOT_BYTES_MAX } else { RAFT_FRAME_BYTES_MAX };
        Ok(codec::encode(&answer, bytes_max)?)
    }

    async fn pass(&self, frame: Frame, bytes: usize) -> Result<Answer, HandleError> {
        match frame {
            Frame::Append { ballot, prev, entries, commit } => {
                self.append(ballot, prev, entries, commit, bytes).await
            }
            Frame::Vote { ballot, last } => self.vote(ballot, last).await,
            Frame::Snapshot { ballot, name, image } => self.snapshot(ballot, name, image, bytes).await,
            Frame::Elected { ballot, certificate } => self.elected(ballot, certificate).await,
            Frame::Vouch { index } => Ok(self.answer_digest(index)),
            Frame::Image { index } => Ok(self.show_image(index)),
        }
    }

    async fn append(
        &self,
        ballot: Ballot,
        prev: Option<EntryId>,
        entries: Vec<LogEntry>,
        commit: Option<EntryId>,
        bytes: usize,
    ) -> Result<Answer, HandleError> {
        // No other append may come between the validation and this append.
        let _turn = self.appending.lock().await;
        let commit = self.check_ids(ballot, prev, &entries, commit).await?;
        let lists = self.check_members(prev, &entries).await?;
        let full = !entries.is_empty() && self.is_full(bytes);
        let refuse = full || lists == MembershipCheck::Unknown;
        // A follower that cannot accept the entries treats the message as a heartbeat.
        let (entries, commit) = if refuse { (Vec::new(), None) } else { (entries, commit) };
        let request = AppendEntriesRequest::<TypeConfig> {
            vote: Vote::from(ballot),
            prev_log_id: prev.map(LogId::from),
            entries: entries.into_iter().map(Entry::from).collect(),
            leader_commit: commit.map(LogId::from),
        };
        let response = self.raft.append_entries(request).await.map_err(|_| HandleError::Stopped)?;
        let answer = AppendAnswer::from(response);
        if !matches!(answer, AppendAnswer::Higher(_)) {
            self.terms.led(ballot.term);
        }
        // The leader needs these answers to send the missing earlier entries.
        let is_told = matches!(answer, AppendAnswer::Conflict | AppendAnswer::Higher(_));
        match (full, refuse) {
            (true, _) => Err(HandleError::DiskFull),
            (false, true) if !is_told => Err(HandleError::Busy),
            (false, _) => Ok(Answer::Append(answer)),
        }
    }

    /// See [`gate::compare_with_log`].
    async fn check_ids(
        &self,
        ballot: Ballot,
        prev: Option<EntryId>,
        entries: &[LogEntry],
        commit: Option<EntryId>,
    ) -> Result<Option<EntryId>, HandleError> {
        let known = self.raft.with_raft_state(|state| {
            (Ballot::from(state.vote_ref()), state.local_committed().map(EntryId::from))
        });
        let (vote, committed) = known.await.map_err(|_| HandleError::Stopped)?;
        // The log of a former leader may differ. openraft refuses it by its vote, and that answer makes it step down.
        if ballot < vote {
            return Ok(None);
        }
        gate::compare_with_log((prev, entries, commit), committed, |index| self.source.log.id_at(index))
            .map_err(|error| {
                tracing::warn!(leader = ballot.node, %error, "refused entries from the leader");
                error.into()
            })
    }

    async fn vote(&self, ballot: Ballot, last: Option<EntryId>) -> Result<Answer, HandleError> {
        let patience = u64::try_from(self.timing.election_timeout.as_millis()).unwrap_or(u64::MAX);
        if self.is_fresh_leader(Span::from_ms(patience)) || !self.may_vote_for(last.as_ref()) {
            let last = self.source.log.last_durable();
            return Ok(Answer::Vote { ballot: self.source.ballot(), granted: false, last, grant: None });
        }
        let theirs = last;
        let request = VoteRequest::new(Vote::from(ballot), last.map(LogId::from));
        let response = self.raft.vote(request).await.map_err(|_| HandleError::Stopped)?;
        let last = response.last_log_id.as_ref().map(EntryId::from);
        // openraft answers after the vote is saved.
        let (now, granted) = (Ballot::from(&response.vote), response.vote_granted);
        let grant = if granted { self.elections.grant(now, theirs) } else { None };
        Ok(Answer::Vote { ballot: now, granted, last, grant })
    }

    async fn elected(&self, ballot: Ballot, certificate: ElectionCertificate) -> Result<Answer, HandleError> {
        if !self.elections.is_elected(ballot) {
            let (memberships, newest) = self.memberships().await?;
            let electorate = self.elections.electorate(memberships, newest);
            self.elections.verify_and_store(ballot, certificate, &electorate).inspect_err(|error| {
                let (term, leader) = (ballot.term, ballot.node);
                tracing::warn!(term, leader, %error, "refused an election certificate");
            })?;
        }
        let follows = self.source.ballot() == ballot;
        Ok(Answer::Elected { grant: follows.then(|| self.elections.grant(ballot, None)).flatten() })
    }

    /// The committed and the effective voter sets, and the log index of the latter.
    pub(super) async fn memberships(&self) -> Result<(Vec<Vec<BTreeSet<NodeId>>>, Option<u64>), HandleError> {
        let memberships = self.raft.with_raft_state(|state| {
            let known = &state.membership_state;
            let sets = |of: &StoredMembership| {
                let sets = of.membership().get_joint_config().iter();
                sets.map(|set| set.iter().copied().map(NodeId).collect()).collect()
            };
            let newest = known.effective().log_id().as_ref().map(|id| id.index);
            // The newest may not be committed: then a leader may have been elected without it.
            (vec![sets(known.committed()), sets(known.effective())], newest)
        });
        memberships.await.map_err(|_| HandleError::Stopped)
    }

    async fn snapshot(
        &self,
        ballot: Ballot,
        name: String,
        image: SnapshotImage,
        bytes: usize,
    ) -> Result<Answer, HandleError> {
        if self.is_full(bytes) {
            return Err(HandleError::DiskFull);
        }
        let index = image.last.map_or(0, |id| id.index);
        self.replica
            .lock()
            .check(index, &image.state.0)
            .map_err(|error| HandleError::Snapshot(error.to_string()))?;
        let bytes = codec::encode(&image, SNAPSHOT_BYTES_MAX)?;
        self.confirm_snapshot(ballot.node, index, &bytes).await.inspect_err(
            |error| tracing::warn!(leader = ballot.node, %error, "refused a snapshot from the leader"),
        )?;
        // openraft panics at a snapshot that contradicts a committed entry.
        let _turn = self.appending.lock().await;
        self.check_ids(ballot, image.last, &[], None).await?;
        let snapshot = Snapshot { meta: image.meta(), snapshot: NamedImage { name, bytes } };
        let response = self.raft.install_full_snapshot(ballot.into(), snapshot).await;
        let response = response.map_err(|_| HandleError::Stopped)?;
        Ok(Answer::Snapshot { ballot: Ballot::from(&response.vote) })
    }

    fn is_full(&self, bytes: usize) -> bool {
        let full = self.store.space(u64::try_from(bytes).unwrap_or(u64::MAX)) == Space::Full;
        if full {
            self.flusher.maintain();
        }
        full
    }
}
