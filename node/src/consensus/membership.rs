//! Moves the Raft membership towards the wanted one, one step per call.
//!
//! **Invariant.** Only the leader changes the membership, one change at a time. A node becomes a voter only
//! once it has caught up, and is removed only once it no longer votes. A leader that loses its vote steps
//! down.
//!
//! Deliberately absent: whether the policy allows a change. The agent checks that.

use super::Consensus;
use super::machine::Raft;
use super::status::Role;
use super::types::{LogId, Metrics, SharedReplica, TypeConfig, Wanted, Watch};
use super::wire::Members;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::rt::WatchReceiver as _;
use openraft::{EntryPayload, Precondition, ServerState};
use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use stead_proto::limits::{NODES_MAX, VOTERS_MAX};
use tokio::sync::{OwnedRwLockWriteGuard, RwLock};

/// A node at most this many entries behind has caught up.
const LAG_MAX: u64 = 32;

/// The progress of a membership change. Until it is done, call again after each status change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Progress {
    /// The wanted membership is committed.
    Done,
    /// A step is under way.
    Changing,
    /// Future voters still have to catch up.
    CatchingUp { behind: BTreeSet<u64> },
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    #[error("this node is not the leader")]
    NotLeader,
    #[error(
        "invalid membership: expected 1 to {VOTERS_MAX} voters, at most {NODES_MAX} nodes, and no \
         learner that is also a voter"
    )]
    InvalidMembers,
}

#[derive(Debug, PartialEq, Eq)]
enum Step {
    Nothing,
    Await(BTreeSet<u64>),
    /// Append these memberships, the first one after the membership at `after`.
    Propose {
        after: Option<LogId>,
        memberships: Vec<Members>,
    },
}

impl Consensus {
    /// Moves the members one step towards the wanted ones, without waiting for it. Idempotent.
    pub fn set_membership(
        &self,
        voters: &BTreeSet<u64>,
        learners: &BTreeSet<u64>,
    ) -> Result<Progress, MembershipError> {
        let fits = (1..=VOTERS_MAX).contains(&voters.len())
            && voters.len() + learners.len() <= NODES_MAX
            && voters.is_disjoint(learners);
        if !fits {
            return Err(MembershipError::InvalidMembers);
        }
        if self.status().role != Role::Leader {
            return Err(MembershipError::NotLeader);
        }
        let Ok(permit) = self.changing_members.clone().try_acquire_owned() else {
            return Ok(Progress::Changing);
        };
        let step = step(self.me, &self.source.metrics.borrow_watched(), voters, learners);
        match step {
            Step::Nothing => Ok(Progress::Done),
            Step::Await(behind) if behind.is_empty() => Ok(Progress::Changing),
            Step::Await(behind) => Ok(Progress::CatchingUp { behind }),
            Step::Propose { after, memberships } => {
                let (raft, membership_lock, replica) =
                    (self.raft.clone(), self.membership_lock.clone(), self.replica.clone());
                let wanted = Wanted { voters: voters.clone(), learners: learners.clone() };
                let stays = voters.contains(&self.me);
                let mut metrics = self.source.metrics.clone();
                tokio::spawn(async move {
                    // A leader that has dropped itself proposes no other change.
                    let _permit = permit;
                    let settled = settle(membership_lock, &mut metrics, &replica, &wanted);
                    let Ok(Some(turn)) = tokio::time::timeout(CHANGE_DEADLINE, settled).await else { return };
                    let changed = append_each(&raft, after, memberships);
                    let mut changed = pin!(tokio::time::timeout(CHANGE_DEADLINE, changed));
                    let proposed = tokio::select! {
                        done = &mut changed => done,
                        () = await_appended(&mut metrics, after) => {
                            drop(turn);
                            changed.await
                        }
                    };
                    match proposed {
                        Ok(Ok(())) if stays => {}
                        Ok(Ok(())) => {
                            let follows = metrics.wait_until(|now| now.state != ServerState::Leader);
                            let _ = tokio::time::timeout(CHANGE_DEADLINE, follows).await;
                        }
                        Ok(Err(error)) => tracing::info!(%error, "a membership change failed"),
                        Err(_) => tracing::warn!("a membership change is not committed yet"),
                    }
                });
                Ok(Progress::Changing)
            }
        }
    }
}

/// Blocks new proposals and waits until all entries are applied, so that the change is based on the state
/// against which followers validate it. Returns `None` if that state now wants another membership.
async fn settle(
    membership_lock: Arc<RwLock<()>>,
    metrics: &mut Watch<Metrics>,
    replica: &SharedReplica,
    wanted: &Wanted,
) -> Option<OwnedRwLockWriteGuard<()>> {
    let turn = membership_lock.write_owned().await;
    let applied = |now: &Metrics| now.last_applied.map(|id| id.index) == now.last_log_index;
    metrics.wait_until(applied).await.ok()?;
    replica.lock().wanted(&[]).is_none_or(|now| now == *wanted).then_some(turn)
}

/// Appends each membership once the one before it is committed.
///
/// openraft's own `change_membership` skips the joint membership where that is safe, but followers insist on it
/// (`membership_rules`).
async fn append_each(
    raft: &Raft,
    mut after: Option<LogId>,
    memberships: Vec<Members>,
) -> Result<(), RaftError<TypeConfig, ClientWriteError<TypeConfig>>> {
    for members in memberships {
        let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: after };
        after = Some(raft.append_membership(members.into(), EntryPayload::Blank, [unchanged]).await?.log_id);
    }
    Ok(())
}

async fn await_appended(metrics: &mut Watch<Metrics>, before: Option<LogId>) {
    let changed = metrics.wait_until(|now| *now.membership_config.log_id() != before);
    drop(changed.await);
}

/// How long to wait for a change before retrying.
const CHANGE_DEADLINE: std::time::Duration = std::time::Duration::from_secs(5);

fn step(me: u64, metrics: &Metrics, voters: &BTreeSet<u64>, learners: &BTreeSet<u64>) -> Step {
    let members = &metrics.membership_config;
    // openraft takes one change at a time: the last one has to be committed.
    if members.log_id() > &metrics.last_applied {
        return Step::Await(BTreeSet::new());
    }
    let present = Members::from(members.membership());
    if !present.nodes.contains(&me) {
        return Step::Await(BTreeSet::new());
    }
    let propose = |memberships| Step::Propose { after: *members.log_id(), memberships };
    let wanted = voters | learners;
    if !wanted.is_subset(&present.nodes) {
        return propose(vec![Members { nodes: &present.nodes | &wanted, ..present }]);
    }
    if present.voters != std::slice::from_ref(voters) {
        let old: BTreeSet<u64> = members.voter_ids().collect();
        let behind: BTreeSet<u64> =
            voters.difference(&old).copied().filter(|node| !caught_up(metrics, *node)).collect();
        return if behind.is_empty() {
            propose(change_voters(me, present, voters))
        } else {
            Step::Await(behind)
        };
    }
    if present.nodes == wanted { Step::Nothing } else { propose(vec![Members { nodes: wanted, ..present }]) }
}

/// The memberships that lead from `present` to these voters.
fn change_voters(me: u64, present: Members, voters: &BTreeSet<u64>) -> Vec<Members> {
    let mut memberships = Vec::new();
    let mut old = present.voters.iter().flatten().copied().collect();
    if !present.voters.contains(voters)
        && let Some(last) = present.voters.last()
    {
        memberships
            .push(Members { voters: vec![last.clone(), voters.clone()], nodes: present.nodes.clone() });
        old = last.clone();
    }
    // openraft lets a leader continue as a learner. So a leader that loses its vote leaves with the other former voters. It steps down
    // once that is committed, and the next leader adds them back.
    let leaving = if voters.contains(&me) { BTreeSet::new() } else { &old - voters };
    memberships.push(Members { voters: vec![voters.clone()], nodes: &present.nodes - &leaving });
    memberships
}

pub(super) fn caught_up(metrics: &Metrics, node: u64) -> bool {
    let Some(replication) = &metrics.replication else { return false };
    let Some(Some(matched)) = replication.get(&node) else { return false };
    let committed = metrics.last_applied.map_or(0, |id| id.index);
    matched.index.saturating_add(LAG_MAX) >= committed
}
