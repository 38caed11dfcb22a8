//! What has to hold after every event of a run, one rule in each file.
//!
//! **Invariant.** Rules are told what happened and look at nothing themselves; each looks only at what is new, so that they
//! may look at everything. The first violation ends the run.

mod acked_never_lost;
mod calm_incidents;
mod election_safety;
mod honest_stay;
mod one_history;
mod single_holder;

use super::story::Story;
use super::time::Time;
use super::trace::Trace;
use acked_never_lost::AckedNeverLost;
pub(crate) use calm_incidents::CalmIncidents;
use election_safety::ElectionSafety;
pub(crate) use honest_stay::HonestStay;
use one_history::OneHistory;
use single_holder::SingleHolder;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use stead_node::agent::simulated::Witness;
use stead_proto::id::NodeId;
use stead_proto::mesh::Task;
use stead_proto::state::State;
use tokio::sync::Notify;

/// A rule was broken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Which one: the name of its file.
    pub rule: &'static str,
    /// What happened.
    pub what: String,
    /// When, in ms of true time since the run began.
    pub at_ms: u64,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {} ms: {}", self.rule, self.at_ms, self.what)
    }
}

/// All rules, and the trace of what they were told. Clones are one.
#[derive(Clone, Debug)]
pub struct Judge {
    time: Time,
    bench: Arc<Mutex<Bench>>,
    found: Arc<Notify>,
    story: Story,
}

#[derive(Debug, Default)]
struct Bench {
    trace: Trace,
    single_holder: SingleHolder,
    election_safety: ElectionSafety,
    one_history: OneHistory,
    acked_never_lost: AckedNeverLost,
    honest_stay: HonestStay,
    calm_incidents: CalmIncidents,
    violation: Option<Violation>,
}

/// What the rules have seen, to know that they saw enough.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    /// Leaders, each in each of its terms.
    pub leaders: u64,
    /// Times that an endpoint came to another node.
    pub takeovers: u64,
    /// Commands of the log.
    pub entries: u64,
    /// Orders that an operator was told are carried out.
    pub acked: u64,
    /// Hostile servers that their peers cut off.
    pub isolated: u64,
}

impl Judge {
    /// Nothing has happened yet.
    #[must_use]
    pub fn new(time: Time, story: Story) -> Self {
        Self { time, bench: Arc::default(), found: Arc::default(), story }
    }

    /// Writes into the trace.
    pub fn record(&self, write: impl FnOnce(&mut Trace)) {
        write(&mut self.lock().trace);
    }

    /// Says what happens, if somebody wants to read it.
    pub fn tell(&self, what: impl FnOnce() -> String) {
        self.story.tell(self.time.ms(), what);
    }

    /// The gate of `node` opens, or stays open, until the true instant `end_ns`.
    pub fn opened(&self, node: NodeId, end_ns: u64) {
        let now = self.time.ns();
        if !self.lock().single_holder.is_open(node, now) {
            self.tell(|| format!("{node} opens its gate"));
        }
        self.check("single_holder", |bench| {
            bench.trace.numbers(&[now, node.0, end_ns]);
            bench.single_holder.opened(node, now, end_ns)
        });
    }

    /// The gate of `node` is shut.
    pub fn closed(&self, node: NodeId) {
        let now = self.time.ns();
        let mut bench = self.lock();
        if bench.single_holder.is_open(node, now) {
            self.tell(|| format!("{node} shuts its gate"));
        }
        bench.trace.numbers(&[now, node.0]);
        bench.single_holder.closed(node, now);
    }

    /// The server of `node` is in strange hands from now on.
    pub fn turned(&self, node: NodeId) {
        self.lock().honest_stay.turned(node);
    }

    /// Whether some node serves the endpoint now.
    #[must_use]
    pub fn is_served(&self) -> bool {
        let now = self.time.ns();
        self.lock().single_holder.is_served(now)
    }

    /// `node`, in the life of that number, follows `leader` in `term`.
    pub fn follows(&self, node: (NodeId, u64), leader: NodeId, term: u64) {
        self.check("election_safety", |bench| {
            if bench.election_safety.is_new((term, leader)) {
                self.tell(|| format!("{leader} leads term {term}"));
            }
            bench.election_safety.follows(node, (term, leader))
        });
    }

    /// An operator was told that `command` is carried out as entry `index`.
    pub fn acked(&self, index: u64, command: &[u8]) {
        self.check("acked_never_lost", |bench| {
            bench.trace.numbers(&[index]);
            bench.acked_never_lost.acked(index, command, &bench.one_history)
        });
    }

    /// All faults are over, and this is what every node has.
    pub fn durable(&self, states: &[(NodeId, Arc<State>)]) {
        for (node, state) in states {
            self.check("acked_never_lost", |bench| bench.acked_never_lost.scan(*node, state));
        }
    }

    /// A rule that is about time: `what` did not happen.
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
        self.lock().violation.clone()
    }

    /// The trace so far.
    #[must_use]
    pub fn trace(&self) -> Trace {
        self.lock().trace
    }

    /// What was seen so far.
    #[must_use]
    pub fn seen(&self) -> Seen {
        let bench = self.lock();
        Seen {
            leaders: bench.election_safety.leaders(),
            takeovers: bench.single_holder.takeovers(),
            entries: bench.one_history.entries(),
            acked: bench.acked_never_lost.count(),
            isolated: bench.honest_stay.isolated(),
        }
    }

    fn check(&self, rule: &'static str, look: impl FnOnce(&mut Bench) -> Result<(), String>) {
        let mut bench = self.lock();
        if let Err(what) = look(&mut bench)
            && bench.violation.is_none()
        {
            self.tell(|| format!("VIOLATION of {rule}: {what}"));
            bench.violation = Some(Violation { rule, what, at_ms: self.time.ms() });
            self.found.notify_waiters();
        }
    }

    fn lock(&self) -> MutexGuard<'_, Bench> {
        self.bench.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Witness for Judge {
    fn wanted(&self, node: NodeId, task: &Task) {
        let is_routine = matches!(task, Task::AppendHistory(_) | Task::Check(_) | Task::StoreMemories(_));
        if !is_routine {
            self.tell(|| format!("{node}: {task:?}"));
        }
    }

    fn applied(&self, node: NodeId, index: u64, command: &[u8], state: &State) {
        self.check("one_history", |bench| {
            bench.trace.numbers(&[node.0, index]);
            bench.trace.bytes(&state.digest);
            if bench.one_history.is_new(index) {
                self.story.applied(self.time.ms(), node, index, command, state);
            }
            bench.one_history.applied(node, index, command, state)
        });
        self.check("honest_stay", |bench| bench.honest_stay.applied(state));
        self.check("calm_incidents", |bench| bench.calm_incidents.applied(self.time.ms(), command, state));
    }
}
