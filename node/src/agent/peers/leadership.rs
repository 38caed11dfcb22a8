//! Tracks leader changes and their duration, for the log.

use stead_proto::id::NodeId;
use stead_proto::time::{Instant, Span};

/// The last known leader, and since when there has been none.
#[derive(Debug, Default)]
pub(crate) struct Leadership {
    leader: Option<(u64, NodeId)>,
    none_since: Option<Instant>,
}

/// A leader that this node did not follow before.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Found {
    pub(crate) term: u64,
    pub(crate) leader: NodeId,
    /// The time without a leader.
    pub(crate) took: Span,
}

impl Leadership {
    /// Records the current (term, leader), if any. Returns it if it is new.
    pub(crate) fn follow(&mut self, leader: Option<(u64, NodeId)>, now: Instant) -> Option<Found> {
        let Some((term, node)) = leader else {
            self.none_since.get_or_insert(now);
            return None;
        };
        let took = self.none_since.take().map_or(Span::ZERO, |since| now.since(since));
        let is_new = self.leader.replace((term, node)) != leader;
        is_new.then_some(Found { term, leader: node, took })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_leader_is_reported_once_with_the_leaderless_time() {
        let (a, b) = ((3, NodeId(1)), (5, NodeId(2)));
        let at = |ms| Instant::ZERO.after(Span::from_ms(ms));
        let mut leadership = Leadership::default();
        assert!(leadership.follow(Some(a), at(0)).is_some());
        assert_eq!(leadership.follow(Some(a), at(10)), None);
        assert_eq!(leadership.follow(None, at(100)), None);
        assert_eq!(leadership.follow(None, at(200)), None);
        let found = Found { term: 5, leader: NodeId(2), took: Span::from_ms(300) };
        assert_eq!(leadership.follow(Some(b), at(400)), Some(found));
        assert_eq!(leadership.follow(None, at(500)), None);
        assert_eq!(leadership.follow(Some(b), at(600)), None, "the same leader is back");
    }
}
