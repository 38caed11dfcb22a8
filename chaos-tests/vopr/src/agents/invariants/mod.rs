//! The invariants that are checked after every event, one per file.
//!
//! **Invariant.** Checks receive events and inspect nothing themselves. They are incremental, so they can
//! afford to see every event. The first violation ends a random run.

mod acked_never_lost;
mod election_safety;
mod no_rollback;
mod one_history;
mod single_holder;

use super::time::Time;
use acked_never_lost::AckedNeverLost;
use election_safety::ElectionSafety;
use no_rollback::NoRollback;
use one_history::OneHistory;
use single_holder::SingleHolder;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use stead_node::agent::simulated::Witness;
use stead_proto::id::NodeId;
use stead_proto::mesh::Task;
use stead_proto::state::State;
use stead_sim::mesh::invariants::{CalmIncidents, HonestStay, Violation};
use stead_sim::mesh::step_log::StepLog;
use stead_sim::mesh::trace::Trace;
use tokio::sync::Notify;

/// Checks all invariants and records the trace. Clones share state.
#[derive(Clone, Debug)]
pub struct Checker {
    time: Time,
    invariants: Arc<Mutex<Invariants>>,
    found: Arc<Notify>,
    step_log: StepLog,
}

#[derive(Debug, Default)]
struct Invariants {
    trace: Trace,
    single_holder: SingleHolder,
    election_safety: ElectionSafety,
    one_history: OneHistory,
    acked_never_lost: AckedNeverLost,
    no_rollback: NoRollback,
    honest_stay: HonestStay,
    calm_incidents: CalmIncidents,
    /// The machines whose agent has joined, and has not withdrawn since.
    joined: BTreeSet<NodeId>,
    /// Those whose copy has ended while they had not joined. Only their next rollback check tells whether it has outdated them.
    doubted: BTreeSet<NodeId>,
    /// Those whose running agent has found its store outdated.
    outdated: BTreeSet<NodeId>,
    /// The first violation of each rule, in their order.
    violations: Vec<Violation>,
}

/// Coverage statistics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    /// Distinct pairs of term and leader.
    pub leaders: u64,
    pub takeovers: u64,
    /// Commands of the log.
    pub entries: u64,
    /// Acknowledged operator commands.
    pub acked: u64,
    /// Hostile servers that were isolated.
    pub isolated: u64,
}

impl Checker {
    #[must_use]
    pub fn new(time: Time, step_log: StepLog) -> Self {
        Self { time, invariants: Arc::default(), found: Arc::default(), step_log }
    }

    /// Writes into the trace.
    pub fn record(&self, write: impl FnOnce(&mut Trace)) {
        write(&mut self.lock().trace);
    }

    /// Prints a step, if tracing is on.
    pub fn log_step(&self, what: impl FnOnce() -> String) {
        self.step_log.log_step(self.time.ms(), what);
    }

    /// The gate of `node` opens, or stays open, until the true instant `end_ns`.
    pub fn opened(&self, node: NodeId, end_ns: u64) {
        let now = self.time.ns();
        if !self.lock().single_holder.is_open(node, now) {
            self.log_step(|| format!("{node} opens its gate"));
        }
        self.check("single_holder", |invariants| {
            invariants.trace.numbers(&[now, node.0, end_ns]);
            invariants.single_holder.opened(node, now, end_ns)
        });
    }

    /// The gate of `node` is shut.
    pub fn closed(&self, node: NodeId) {
        let now = self.time.ns();
        let mut invariants = self.lock();
        if invariants.single_holder.is_open(node, now) {
            self.log_step(|| format!("{node} closes its gate"));
        }
        invariants.trace.numbers(&[now, node.0]);
        invariants.single_holder.closed(node, now);
    }

    /// Marks `node` as compromised.
    pub fn compromised(&self, node: NodeId) {
        self.lock().honest_stay.compromised(node);
    }

    /// The disk of `node` is an old image now.
    pub fn restored(&self, node: NodeId, peers: BTreeSet<NodeId>) {
        self.lock().no_rollback.restored(node, peers);
    }

    /// An agent has found a vote of `term` in its store, and is about to connect.
    pub fn started(&self, node: NodeId, term: u64) {
        let mut invariants = self.lock();
        invariants.joined.remove(&node);
        invariants.outdated.remove(&node);
        invariants.no_rollback.started(node, term);
    }

    /// The second machine of `node` is gone, and the first may know less.
    pub fn copy_ended(&self, node: NodeId) {
        let mut invariants = self.lock();
        invariants.no_rollback.forget(node);
        if !invariants.joined.contains(&node) {
            invariants.doubted.insert(node);
        }
    }

    /// Whether a copy may have outdated the disk of `node` without anybody knowing yet.
    #[must_use]
    pub fn doubts(&self, node: NodeId) -> bool {
        self.lock().doubted.contains(&node)
    }

    /// Whether the running agent of `node` has found its store outdated, even if its disk could not record that.
    #[must_use]
    pub fn is_found_outdated(&self, node: NodeId) -> bool {
        self.lock().outdated.contains(&node)
    }

    /// Whether some node serves the endpoint now.
    #[must_use]
    pub fn is_served(&self) -> bool {
        let now = self.time.ns();
        self.lock().single_holder.is_served(now)
    }

    /// An agent process, given by node and start number, follows `leader` in `term`.
    pub fn follows(&self, node: (NodeId, u64), leader: NodeId, term: u64) {
        self.check("election_safety", |invariants| {
            if invariants.election_safety.is_new((term, leader)) {
                self.log_step(|| format!("{leader} leads term {term}"));
            }
            invariants.election_safety.follows(node, (term, leader))
        });
    }

    /// `command` was acknowledged as entry `index`.
    pub fn acked(&self, index: u64, command: &[u8]) {
        self.check("acked_never_lost", |invariants| {
            invariants.trace.numbers(&[index]);
            invariants.acked_never_lost.acked(index, command, &invariants.one_history)
        });
    }

    /// Checks the final states against the acknowledged commands.
    pub fn durable(&self, states: &[(NodeId, Arc<State>)]) {
        for (node, state) in states {
            self.check("acked_never_lost", |invariants| invariants.acked_never_lost.scan(*node, state));
        }
    }

    /// Records a violation that the caller found, such as a timeout.
    pub fn fail(&self, rule: &'static str, what: String) {
        self.check(rule, |_| Err(what));
    }

    /// Waits for a violation.
    pub async fn violated(&self) -> Violation {
        loop {
            let found = self.found.notified();
            if let Some(violation) = self.verdict() {
                return violation;
            }
            found.await;
        }
    }

    /// The first violation, if there was one.
    #[must_use]
    pub fn verdict(&self) -> Option<Violation> {
        self.lock().violations.first().cloned()
    }

    /// The first violation of each rule.
    #[must_use]
    pub fn violations(&self) -> Vec<Violation> {
        self.lock().violations.clone()
    }

    #[must_use]
    pub fn trace(&self) -> Trace {
        self.lock().trace
    }

    #[must_use]
    pub fn seen(&self) -> Seen {
        let invariants = self.lock();
        Seen {
            leaders: invariants.election_safety.leaders(),
            takeovers: invariants.single_holder.takeovers(),
            entries: invariants.one_history.entries(),
            acked: invariants.acked_never_lost.count(),
            isolated: invariants.honest_stay.isolated(),
        }
    }

    fn check(&self, rule: &'static str, look: impl FnOnce(&mut Invariants) -> Result<(), String>) {
        let mut invariants = self.lock();
        if let Err(what) = look(&mut invariants)
            && invariants.violations.iter().all(|earlier| earlier.rule != rule)
        {
            self.log_step(|| format!("VIOLATION of {rule}: {what}"));
            invariants.violations.push(Violation { rule, what, at_ms: self.time.ms() });
            self.found.notify_waiters();
        }
    }

    fn lock(&self) -> MutexGuard<'_, Invariants> {
        self.invariants.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Witness for Checker {
    fn wanted(&self, node: NodeId, task: &Task) {
        let is_routine = matches!(task, Task::AppendHistory(_) | Task::Check(_) | Task::StoreMemories(_));
        if !is_routine {
            self.log_step(|| format!("{node}: {task:?}"));
        }
        if let Task::StoreMemories(memories) = task {
            self.lock().no_rollback.remembers(node, memories);
        } else if matches!(task, Task::Join) {
            self.check("no_rollback", |invariants| {
                invariants.joined.insert(node);
                invariants.doubted.remove(&node);
                invariants.no_rollback.joins(node)
            });
        } else if matches!(task, Task::Withdraw) {
            self.lock().joined.remove(&node);
        } else if matches!(task, Task::Rejoin(_)) {
            self.lock().outdated.insert(node);
        }
    }

    fn applied(&self, node: NodeId, index: u64, command: &[u8], state: &State) {
        self.check("one_history", |invariants| {
            invariants.trace.numbers(&[node.0, index]);
            invariants.trace.bytes(&state.digest);
            if invariants.one_history.is_new(index) {
                self.step_log.applied(self.time.ms(), node, index, command, state);
            }
            invariants.one_history.applied(node, index, command, state)
        });
        self.check("acked_never_lost", |invariants| {
            invariants.acked_never_lost.applied(node, index, command)
        });
        self.check("honest_stay", |invariants| invariants.honest_stay.applied(state));
        self.check("calm_incidents", |invariants| {
            invariants.calm_incidents.applied(self.time.ms(), command, state)
        });
    }
}
