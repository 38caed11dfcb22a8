//! Limits how often a leader refreshes an endpoint's plan.
//!
//! Each new plan restarts the successors' turns, so constant replanning would block the takeover of an
//! unserved endpoint. An honest leader limits its rate whatever the cause, so followers can detect a hostile
//! one by counting.
//!
//! **Invariant.** Followers allow twice the leader's limit per [`REPLANNED_WITHIN`], because entries may
//! reach them late and in a burst. A plan with a new holder needs signed reports or an operator, and is not
//! counted.

use crate::command::{Command, PlanReason};
use crate::id::{Name, NodeId};
use crate::limits::{REPLANNED_MAX, REPLANNED_WITHIN};
use crate::mesh::Mesh;
use crate::state::State;
use crate::time::Instant;
use alloc::{
    collections::{BTreeMap, VecDeque},
    vec::Vec,
};

/// When each endpoint's plan was refreshed under the current leader.
#[derive(Debug, Default)]
pub(crate) struct Replanning {
    times: BTreeMap<Name, VecDeque<Instant>>,
    under: Option<NodeId>,
}

impl Replanning {
    /// Resets the counts when the leader changes.
    pub(crate) fn led_by(&mut self, leader: Option<NodeId>) {
        if leader.is_some() && leader != self.under {
            (self.under, self.times) = (leader, BTreeMap::new());
        }
    }

    /// Whether the leader has exceeded the limit that followers allow.
    pub(crate) fn is_endless(&self, now: Instant) -> bool {
        self.times.keys().any(|name| self.recent_count(now, name) > 2 * REPLANNED_MAX)
    }

    fn follow(&mut self, now: Instant, before: &State, state: &State) {
        self.times.retain(|name, _| state.plans.contains_key(name));
        for (name, plan) in &state.plans {
            let first = |state: &State| Some(state.plans.get(name)?.seats.first()?.node);
            let known = before.plans.get(name).is_none_or(|before| before.index == plan.index);
            if !known && first(before) == first(state) {
                let times = self.times.entry(name.clone()).or_default();
                times.push_back(now);
                if times.len() > 2 * REPLANNED_MAX + 1 {
                    times.pop_front();
                }
            }
        }
    }

    fn recent_count(&self, now: Instant, endpoint: &Name) -> usize {
        let times = self.times.get(endpoint).into_iter().flatten();
        times.filter(|at| now.since(**at) < REPLANNED_WITHIN).count()
    }
}

impl Mesh {
    /// Counts the refreshes in the latest state, unless this node is catching up and cannot tell when they
    /// were made.
    pub(crate) fn count_refreshes(&mut self, now: Instant, before: &State) {
        if self.keeps_up(now) {
            self.replanning.follow(now, before, &self.state);
        }
    }

    /// Whether at least half of the other voters, excluding the leader, report being at most slightly ahead.
    fn keeps_up(&self, now: Instant) -> bool {
        let others = || {
            self.state
                .config
                .voters
                .iter()
                .filter(|voter| **voter != self.me && Some(**voter) != self.raft.leader)
        };
        let within = self.state.applied.saturating_add(REPLANNED_MAX.try_into().unwrap_or(u64::MAX));
        let near = |voter: &&NodeId| {
            self.peer_table.fresh_report(now, **voter).is_some_and(|report| report.log.applied <= within)
        };
        2 * others().filter(near).count() >= others().count()
    }

    /// Drops the refreshes that would exceed the limit.
    pub(crate) fn limit_refreshes(&self, now: Instant, commands: &mut Vec<Command>) {
        commands.retain(|command| {
            let Command::Plan { endpoint, ground: PlanReason::Refresh, .. } = command else { return true };
            self.replanning.recent_count(now, endpoint) < REPLANNED_MAX
        });
    }
}
