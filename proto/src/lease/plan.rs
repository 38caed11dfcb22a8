//! The plan of an endpoint: its intended holder and the successors, committed in advance.
//!
//! **Invariant.** An [`Epoch`] is never reused and belongs to one node: its plan is one log entry, which
//! fixes the node of each rank. A new lease length needs a new plan, and so a new epoch.
//!
//! Deliberately absent: how a plan is chosen (the planner), and which node holds now (the lease).

use crate::codec::versions::is_default;
use crate::id::NodeId;
use crate::limits::{GATE_SLACK_MAX, LEASE_MAX, LEASE_MIN, NODES_MAX};
use crate::time::Span;
use alloc::vec::Vec;
use core::fmt;
use serde::{Deserialize, Serialize};

/// A fencing token: the log index of a plan, and a rank in it. Ordered by plan first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Epoch {
    /// The log index of the plan.
    pub plan: u64,
    /// The rank in that plan; 0 is the intended holder.
    pub rank: u32,
}

impl Epoch {
    /// Above every epoch of the plans up to and including the log index `plan`.
    #[must_use]
    pub const fn last_of(plan: u64) -> Self {
        Self { plan, rank: u32::MAX }
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.plan, self.rank)
    }
}

/// A node in a plan: the intended holder or a successor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Successor {
    pub node: NodeId,
    /// How long this node's gate may stay open after the lease has expired, by its own clock.
    pub slack_ms: u32,
}

impl Successor {
    #[must_use]
    pub fn slack(&self) -> Span {
        Span::from_ms(u64::from(self.slack_ms))
    }
}

/// The holder of an endpoint and its successors. Rank `r` belongs to `seats[r % len]`: the list wraps around,
/// so a chain of takeovers never needs a Raft leader.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Plan {
    /// The log index of the plan's entry.
    pub index: u64,
    /// How long a holder may serve without renewing.
    pub lease_ms: u32,
    /// The intended holder, then its successors, without duplicates.
    pub seats: Vec<Successor>,
    /// Unless an operator has ordered this plan: the first of the plans before it whose takeovers it must not undo.
    #[serde(default, skip_serializing_if = "is_default")]
    pub renews: Option<u64>,
}

/// Why a plan is refused. A mesh of version 1 stores these texts, so they never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum PlanError {
    #[error("the plan has no seats: name at least one node")]
    NoSeats,
    #[error("the plan has {0} seats, where at most {NODES_MAX} are allowed")]
    TooManySeats(usize),
    #[error("node {0} sits twice in the plan: name it once, the order goes round by itself")]
    SeatTwice(NodeId),
    /// Longer than a restarted voter waits, or too short to renew over a network.
    #[error("a lease of {0} ms: choose one between {LEASE_MIN} and {LEASE_MAX}")]
    Lease(u32),
    /// The gate may stay open for longer than voters wait.
    #[error("node {0} may close its gate {1} ms late, where at most {GATE_SLACK_MAX} are allowed")]
    Slack(NodeId, u32),
}

impl Plan {
    /// The log index of the first plan, or of the last move that an operator has ordered. From mesh version 16 on.
    #[must_use]
    pub fn origin(&self) -> u64 {
        self.renews.unwrap_or(self.index)
    }

    #[must_use]
    pub fn lease(&self) -> Span {
        Span::from_ms(u64::from(self.lease_ms))
    }

    /// The epoch of `rank` in this plan.
    #[must_use]
    pub const fn epoch(&self, rank: u32) -> Epoch {
        Epoch { plan: self.index, rank }
    }

    /// The node that `rank` belongs to.
    #[must_use]
    pub fn successor(&self, rank: u32) -> Option<&Successor> {
        let place = usize::try_from(rank).ok()?.checked_rem(self.seats.len())?;
        self.seats.get(place)
    }

    /// The node that `epoch` belongs to, if it is an epoch of this plan.
    #[must_use]
    pub fn successor_of(&self, epoch: Epoch) -> Option<&Successor> {
        if epoch.plan == self.index { self.successor(epoch.rank) } else { None }
    }

    /// The intended holder, if `epoch` is one of its epochs in this plan. Its first one may be burned or outbid before it can use that.
    #[must_use]
    pub fn intended_holder_at(&self, epoch: Epoch) -> Option<NodeId> {
        self.successor_of(epoch).filter(|seat| self.seats.first() == Some(seat)).map(|seat| seat.node)
    }

    /// The lowest rank of `node` that is at least `from`.
    #[must_use]
    pub fn rank_from(&self, node: NodeId, from: u32) -> Option<u32> {
        let seats = u32::try_from(self.seats.len()).ok()?;
        (0..seats)
            .filter_map(|step| from.checked_add(step))
            .find(|&rank| self.successor(rank).is_some_and(|successor| successor.node == node))
    }

    /// Whether voters may agree to this plan's epochs.
    ///
    /// # Errors
    /// [`PlanError`], the first one found.
    pub fn check(&self) -> Result<(), PlanError> {
        if self.seats.is_empty() {
            return Err(PlanError::NoSeats);
        }
        if self.seats.len() > NODES_MAX {
            return Err(PlanError::TooManySeats(self.seats.len()));
        }
        if self.lease() < LEASE_MIN || self.lease() > LEASE_MAX {
            return Err(PlanError::Lease(self.lease_ms));
        }
        for (place, successor) in self.seats.iter().enumerate() {
            if self.seats.iter().take(place).any(|earlier| earlier.node == successor.node) {
                return Err(PlanError::SeatTwice(successor.node));
            }
            if successor.slack() > GATE_SLACK_MAX {
                return Err(PlanError::Slack(successor.node, successor.slack_ms));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(nodes: &[u64]) -> Plan {
        let seats = nodes.iter().map(|&node| Successor { node: NodeId(node), slack_ms: 0 }).collect();
        Plan { index: 7, lease_ms: 1_000, seats, renews: None }
    }

    #[test]
    fn epochs_are_ordered_by_plan_and_then_by_rank() {
        assert!(Epoch { plan: 2, rank: 9 } < Epoch { plan: 3, rank: 0 });
        assert!(Epoch { plan: 3, rank: 0 } < Epoch { plan: 3, rank: 1 });
        assert!(Epoch { plan: 3, rank: u32::MAX } <= Epoch::last_of(3));
    }

    #[test]
    fn the_order_of_successors_wraps_around() {
        let plan = plan(&[1, 2, 3]);
        let nodes: Vec<u64> = (0..7).map(|rank| plan.successor(rank).unwrap().node.0).collect();
        assert_eq!(nodes, [1, 2, 3, 1, 2, 3, 1]);
        assert_eq!(plan.rank_from(NodeId(1), 1), Some(3));
        assert_eq!(plan.rank_from(NodeId(9), 0), None);
        assert_eq!(plan.rank_from(NodeId(2), u32::MAX), None, "there is no rank after the last one");
    }

    #[test]
    fn a_plan_that_voters_could_not_keep_is_refused() {
        assert_eq!(plan(&[1, 2]).check(), Ok(()));
        assert_eq!(plan(&[]).check(), Err(PlanError::NoSeats));
        assert_eq!(plan(&[1, 2, 1]).check(), Err(PlanError::SeatTwice(NodeId(1))));
        let many: Vec<u64> = (0..33).collect();
        assert_eq!(plan(&many).check(), Err(PlanError::TooManySeats(33)));
        assert_eq!(Plan { lease_ms: 3_001, ..plan(&[1]) }.check(), Err(PlanError::Lease(3_001)));
        let seats = alloc::vec![Successor { node: NodeId(1), slack_ms: 2_501 }];
        assert_eq!(Plan { seats, ..plan(&[1]) }.check(), Err(PlanError::Slack(NodeId(1), 2_501)));
    }
}
