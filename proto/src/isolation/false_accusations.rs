//! Counts each node's false accusations: those that this node could not confirm.
//!
//! | false accusations in a day | effect on the next accusation |
//! |---|---|
//! | 0 to 2 | it triggers a check |
//! | 3, the last within an hour | it triggers no check, but still counts towards a quorum |
//!
//! **Invariant.** Bounded: three timestamps per node of the electorate.

use crate::id::NodeId;
use crate::time::{Instant, Span};
use alloc::{collections::BTreeMap, vec::Vec};

const FALSE_ACCUSATIONS_MAX: usize = 3;
const DAY: Span = Span::from_ms(86_400_000);
const HOUR: Span = Span::from_ms(3_600_000);

#[derive(Clone, Debug, Default)]
pub(super) struct FalseAccusations(BTreeMap<NodeId, Vec<Instant>>);

impl FalseAccusations {
    pub(super) fn add(&mut self, now: Instant, node: NodeId) {
        let false_accusations = self.0.entry(node).or_default();
        false_accusations.retain(|at| now.since(*at) < DAY);
        false_accusations.push(now);
        if false_accusations.len() > FALSE_ACCUSATIONS_MAX {
            false_accusations.remove(0);
        }
    }

    pub(super) fn is_out(&self, now: Instant, node: NodeId) -> bool {
        self.0.get(&node).is_some_and(|false_accusations| {
            false_accusations.len() == FALSE_ACCUSATIONS_MAX
                && false_accusations.first().is_some_and(|first| now.since(*first) < DAY)
                && false_accusations.last().is_some_and(|last| now.since(*last) < HOUR)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_in_a_day_suspend_checks_for_an_hour() {
        let node = NodeId(3);
        let at = |hours: u64| Instant::ZERO.after(Span::from_ms(hours * 3_600_000 + 1));
        let mut false_accusations = FalseAccusations::default();
        false_accusations.add(at(0), node);
        false_accusations.add(at(10), node);
        assert!(!false_accusations.is_out(at(10), node));
        false_accusations.add(at(20), node);
        assert!(false_accusations.is_out(at(20), node) && !false_accusations.is_out(at(20), NodeId(4)));
        assert!(!false_accusations.is_out(at(21), node), "its accusations are checked again after an hour");
        false_accusations.add(at(30), node);
        assert!(false_accusations.is_out(at(30), node), "and the next one counts with the last two");
        false_accusations.add(at(55), node);
        assert!(!false_accusations.is_out(at(55), node), "false accusations expire after a day");
    }
}
