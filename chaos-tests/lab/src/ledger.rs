//! Records acknowledged operator commands and checks that none is lost.
//!
//! A higher site version proves little, because a lost version number can be reused. So each command has a
//! number and a predecessor, and each acknowledged one must be an ancestor of the current version. Moves are
//! found in the incident that was open at their log index.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use stead::demo::lab_mesh::LabOperator;
use stead_proto::admin::Answer;
use stead_proto::command::Outcome;
use stead_proto::id::{Name, NodeId};
use stead_proto::incident::{Incident, IncidentKind};
use stead_proto::order::Act;
use stead_proto::state::State;

/// With moves enabled, one in this many commands is a move.
const MOVE_EVERY: u64 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// No pauses. Some commands move the endpoint.
    AsFastAsPossible,
    /// Only site changes, with a pause between them.
    Calm(Duration),
}

/// A move that was acknowledged.
#[derive(Clone, Debug)]
pub struct Moved {
    /// Its log index.
    pub index: u64,
    pub to: Name,
}

#[derive(Debug, Default)]
pub struct Ledger {
    /// The number of commands submitted.
    pub orders: u64,
    /// The predecessor of each version that was ever submitted, acknowledged or not.
    parents: BTreeMap<u64, u64>,
    /// Acknowledged commands that created a version.
    pub acknowledged: BTreeSet<u64>,
    pub moves: Vec<Moved>,
    /// The log indices of acknowledged commands. None may be reused.
    indices: BTreeSet<u64>,
    /// Indices that were acknowledged twice.
    twice: BTreeSet<u64>,
}

impl Ledger {
    /// The number of acknowledged commands.
    #[must_use]
    pub fn count(&self) -> u64 {
        u64::try_from(self.indices.len()).unwrap_or(u64::MAX)
    }

    fn acknowledge(&mut self, index: u64) {
        if !self.indices.insert(index) {
            self.twice.insert(index);
        }
    }

    /// Describes the acknowledged commands and `moves` that `state` lacks.
    #[must_use]
    pub fn missing(&self, state: &State, moves: &[Moved]) -> Vec<String> {
        let mut ancestors = BTreeSet::new();
        let mut at = number(state);
        while ancestors.insert(at) && at != 0 {
            at = *self.parents.get(&at).unwrap_or(&0);
        }
        let lost =
            self.acknowledged.difference(&ancestors).map(|order| format!("version of command {order}"));
        let shorter = self.indices.last().filter(|index| state.applied < **index);
        let shorter = shorter.map(|index| format!("the log ends at {} before {index}", state.applied));
        let moved = moves.iter().filter(|moved| !recorded(state, moved)).map(|moved| format!("{moved:?}"));
        let twice = self.twice.iter().map(|index| format!("two acknowledged commands have index {index}"));
        lost.chain(shorter).chain(moved).chain(twice).collect()
    }
}

/// The number of the command that created the newest version; 0 for genesis.
fn number(state: &State) -> u64 {
    let text = state.site_history.last().map_or("", |version| version.text.as_str());
    text.strip_prefix("# order ").and_then(|rest| rest.trim().parse().ok()).unwrap_or(0)
}

/// Goes by log order, not by the times of the lines: those come from the clocks of operator and leader, and
/// are taken before the entry gets its place in the log. A repeat of a pending move adds no line of its own.
fn recorded(state: &State, moved: &Moved) -> bool {
    let text = format!("director requested a move to {}", moved.to);
    let is_move = |incident: &&Incident| matches!(incident.matter, IncidentKind::Move(_));
    let open_then = state.incidents.iter().filter(is_move).rfind(|incident| incident.id <= moved.index);
    open_then.is_some_and(|incident| {
        incident.lines_dropped > 0 || incident.lines.iter().any(|line| line.to_string() == text)
    })
}

/// Submits commands through each node in turn until `stop` is set.
pub fn keep_submitting(
    director: &LabOperator,
    nodes: &[(NodeId, Name)],
    pace: Pace,
    ledger: &Mutex<Ledger>,
    stop: &AtomicBool,
) {
    while !stop.load(Ordering::Acquire) {
        let order = {
            let mut ledger = lock(ledger);
            ledger.orders += 1;
            ledger.orders
        };
        let through = nth(order, director.nodes());
        match pace {
            Pace::AsFastAsPossible if order.is_multiple_of(MOVE_EVERY) => {
                if let Some((id, name)) = nodes.get(nth(order / MOVE_EVERY, nodes.len())) {
                    order_move(director, through, (*id, name), ledger);
                }
            }
            Pace::AsFastAsPossible => order_version(director, through, order, ledger),
            Pace::Calm(pause) => {
                order_version(director, through, order, ledger);
                std::thread::sleep(pause);
            }
        }
    }
}

fn order_move(director: &LabOperator, through: usize, to: (NodeId, &Name), ledger: &Mutex<Ledger>) {
    let Ok(endpoint) = "www".parse() else { return };
    let answer = director.order_once(through, Act::Move { endpoint, to: to.0 });
    if let Ok(Answer::Committed { index, outcome: Outcome::Done }) = answer {
        let mut ledger = lock(ledger);
        ledger.acknowledge(index);
        ledger.moves.push(Moved { index, to: to.1.clone() });
    }
}

fn order_version(director: &LabOperator, through: usize, order: u64, ledger: &Mutex<Ledger>) {
    let Ok(status) = director.status(through) else { return };
    // Record it first: the command may commit even if the reply is lost.
    lock(ledger).parents.insert(order, number(&status.state));
    let text = format!("# order {order}\n");
    let act = Act::Apply { base: status.state.site_version, site: Box::new(status.state.site), text };
    if let Ok(Answer::Committed { index, outcome: Outcome::Site(_) }) = director.order_once(through, act) {
        let mut ledger = lock(ledger);
        ledger.acknowledge(index);
        ledger.acknowledged.insert(order);
    }
}

fn lock(ledger: &Mutex<Ledger>) -> MutexGuard<'_, Ledger> {
    ledger.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A round-robin index below `of`.
fn nth(number: u64, of: usize) -> usize {
    usize::try_from(number).unwrap_or(0).checked_rem(of).unwrap_or(0)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;
    use stead::demo::lab_mesh::sample_site;
    use stead_proto::genesis::Genesis;
    use stead_proto::id::ClusterId;
    use stead_proto::state::SiteVersion;

    #[test]
    fn a_reused_version_number_does_not_hide_a_loss() {
        let mut ledger = Ledger { parents: [(1, 0), (2, 1), (3, 1)].into(), ..Ledger::default() };
        let mut state = state_after("# order 3\n");
        ledger.acknowledged = [1, 3].into();
        assert_eq!(ledger.missing(&state, &[]), Vec::<String>::new());
        ledger.acknowledged = [1, 2].into();
        assert_eq!(ledger.missing(&state, &[]), ["version of command 2"]);
        ledger.acknowledge(5);
        state.applied = 4;
        assert_eq!(ledger.missing(&state, &[]).len(), 2);
        let moved = Moved { index: 3, to: "a".parse().unwrap() };
        assert_eq!(ledger.missing(&state, &[moved]).len(), 3);
        ledger.acknowledge(5);
        assert_eq!(ledger.missing(&state, &[]).len(), 3, "two commands at one log index");
    }

    fn state_after(text: &str) -> State {
        let site = sample_site(Ipv4Addr::LOCALHOST.into(), 350).unwrap();
        let genesis = Genesis { nonce: [0; 16], members: Vec::new(), operators: BTreeMap::new(), site };
        let mut state = State::begin(ClusterId([7; 32]), &genesis);
        let first = SiteVersion::clone(&state.site_history[0]);
        state.site_history.push(SiteVersion { version: 2, text: text.into(), ..first }.into());
        state
    }
}
