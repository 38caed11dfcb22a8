//! Rules for valid membership changes.
//!
//! The leader writes memberships, and each node uses one as soon as it is in its log. A hostile leader could
//! take over the mesh by naming itself the only voter. So each membership must be one step towards the one
//! that the replicated state wants after the preceding entry, which all nodes compute identically:
//!
//! | from | to | allowed if |
//! |---|---|---|
//! | none | V | the state wants V |
//! | V | joint (V, W) | the state wants W |
//! | joint (V, W) | W | always: the change was already allowed |
//! | | V, or joint (V or W, X) | the state wants V, or X |
//! | any | the same voters, nodes added or removed | the state wants them added or removed |
//!
//! **Invariant.** Total and pure; the same for leader and follower.

use super::Consensus;
use super::error::HandleError;
use super::gate::GateError;
use super::types::{StoredMembership, Wanted};
use super::wire::{EntryId, LogEntry, Members, Payload};
use openraft::rt::WatchReceiver as _;
use stead_proto::limits::RAFT_FRAME_BYTES_MAX;

/// Whether `new` may follow `old` when the state wants `wanted`.
pub(super) fn follows(old: &Members, new: &Members, wanted: &Wanted) -> bool {
    let voters = match (old.voters.as_slice(), new.voters.as_slice()) {
        ([], [set]) => *set == wanted.voters,
        (before, after) if before == after => true,
        ([_, to], [set]) if set == to => true,
        (before @ [_, _], [set]) => before.contains(set) && *set == wanted.voters,
        (before, [from, to]) => before.contains(from) && *to == wanted.voters,
        _ => false,
    };
    let was_replaced = |node| old.voters.len() == 2 && old.voters.iter().any(|set| set.contains(node));
    let is_wanted = |node| wanted.voters.contains(node) || wanted.learners.contains(node);
    voters
        && new.nodes.difference(&old.nodes).all(is_wanted)
        && old.nodes.difference(&new.nodes).all(|node| !is_wanted(node) || was_replaced(node))
}

/// The result of checking the memberships in a leader's entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MembershipCheck {
    /// All are valid, or there are none.
    Fine,
    /// Earlier entries are missing, so these entries cannot be accepted yet.
    Unknown,
}

impl Consensus {
    /// Validates the memberships in a leader's entries after `prev`.
    pub(super) async fn check_members(
        &self,
        prev: Option<EntryId>,
        entries: &[LogEntry],
    ) -> Result<MembershipCheck, HandleError> {
        let from =
            self.source.metrics.borrow_watched().last_applied.map_or(0, |id| id.index.saturating_add(1));
        // A new leader resends old entries. Skip the applied ones, which may already be purged.
        let entries = entries.iter().skip_while(|entry| entry.id.index < from);
        if !entries.clone().any(|entry| matches!(entry.payload, Payload::Members(_))) {
            return Ok(MembershipCheck::Fine);
        }
        let to = prev.map_or(0, |id| id.index.saturating_add(1)).max(from);
        let log = &self.source.log;
        let own = log.entries(from, to, RAFT_FRAME_BYTES_MAX).map_err(|_| HandleError::Stopped)?;
        if own.last().map_or(from, |entry| entry.id.index + 1) < to {
            return Ok(MembershipCheck::Unknown);
        }
        let mut members = self.members_before(to).await?;
        let mut commands: Vec<(u64, &[u8])> = own.iter().filter_map(command).collect();
        for entry in entries {
            commands.extend(command(entry));
            let Payload::Members(list) = &entry.payload else { continue };
            let is_here = log.entries(entry.id.index, entry.id.index + 1, RAFT_FRAME_BYTES_MAX);
            let is_here = is_here.is_ok_and(|here| here.iter().any(|here| here == entry));
            // Stored entries were validated on arrival.
            if !is_here {
                let wanted = self.replica.lock().wanted(&commands);
                if wanted.is_some_and(|wanted| !follows(&members, list, &wanted)) {
                    return Err(GateError::InvalidMembershipChange { index: entry.id.index }.into());
                }
            }
            members = list.clone();
        }
        Ok(MembershipCheck::Fine)
    }

    /// The membership in effect just before entry `index`.
    async fn members_before(&self, index: u64) -> Result<Members, HandleError> {
        let known = self.raft.with_raft_state(move |state| {
            let (committed, newest) =
                (state.membership_state.committed(), state.membership_state.effective());
            let is_before = |of: &StoredMembership| of.log_id().as_ref().is_some_and(|id| id.index < index);
            // A membership that a later leader lacks is truncated, and the committed one applies again.
            let holds = if is_before(newest) { newest } else { committed };
            Members::from(holds.membership())
        });
        known.await.map_err(|_| HandleError::Stopped)
    }
}

fn command(entry: &LogEntry) -> Option<(u64, &[u8])> {
    match &entry.payload {
        Payload::Command(bytes) => Some((entry.id.index, &bytes.0)),
        Payload::Blank | Payload::Members(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn set(nodes: &[u64]) -> BTreeSet<u64> {
        nodes.iter().copied().collect()
    }

    fn list(voters: &[&[u64]], nodes: &[u64]) -> Members {
        Members { voters: voters.iter().map(|nodes| set(nodes)).collect(), nodes: set(nodes) }
    }

    fn wanted(voters: &[u64], learners: &[u64]) -> Wanted {
        Wanted { voters: set(voters), learners: set(learners) }
    }

    #[test]
    fn a_leader_cannot_name_the_voters_it_likes() {
        let three = list(&[&[1, 2, 3]], &[1, 2, 3]);
        let calm = wanted(&[1, 2, 3], &[]);
        for forged in [
            list(&[&[1]], &[1]),
            list(&[&[1]], &[1, 2, 3]),
            list(&[&[1, 2, 3], &[1]], &[1, 2, 3]),
            list(&[&[1], &[1, 2, 3]], &[1, 2, 3]),
            list(&[&[1, 2, 3], &[1, 2, 3, 4]], &[1, 2, 3, 4]),
            list(&[&[1, 2, 3]], &[1, 2]),
            list(&[&[1, 2, 3]], &[1, 2, 3, 4]),
            list(&[], &[1, 2, 3]),
            list(&[&[1, 2, 3], &[1, 2, 3], &[1, 2, 3]], &[1, 2, 3]),
        ] {
            assert!(!follows(&three, &forged, &calm), "{forged:?}");
        }
        assert!(
            !follows(&three, &list(&[&[1, 2]], &[1, 2, 3]), &wanted(&[1, 2], &[3])),
            "the joint step is required"
        );
        assert!(
            !follows(&list(&[], &[]), &list(&[&[1]], &[1]), &calm),
            "the first membership is checked too"
        );
        assert!(follows(&list(&[], &[]), &three, &calm));
    }

    #[test]
    fn a_change_that_is_under_way_may_end_and_may_turn_back() {
        let between = list(&[&[1, 2, 3], &[2, 3]], &[1, 2, 3]);
        let (two, three) = (list(&[&[2, 3]], &[2, 3]), list(&[&[1, 2, 3]], &[1, 2, 3]));
        let (less, same) = (wanted(&[2, 3], &[1]), wanted(&[1, 2, 3], &[]));
        assert!(follows(&three, &between, &less));
        assert!(follows(&between, &two, &same), "a started change may always complete");
        assert!(follows(&between, &three, &same) && !follows(&between, &three, &less));
    }
}
