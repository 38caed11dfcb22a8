//! Checks the invariants after every event, and records the trace.
//!
//! **Invariant.** The first violation ends the run.

use crate::lease_search::oracle::{Checks, Oracle};
use crate::mesh::invariants::{CalmIncidents, HonestStay, Violation};
use crate::mesh::step_log::StepLog;
use crate::mesh::trace::Trace;
use std::collections::BTreeMap;
use std::net::IpAddr;
use stead_proto::id::{ClusterId, NodeId};
use stead_proto::mesh::{Effect, Task};
use stead_proto::message::Message;
use stead_proto::plan::Epoch;
use stead_proto::state::State;

/// Above every node id of a run.
const IDS_MAX: usize = 99;

#[derive(Debug)]
pub struct Checker {
    pub trace: Trace,
    /// The first violation.
    pub violation: Option<Violation>,
    /// Elections won.
    pub leaders: u64,
    /// Committed operator commands.
    pub acked: u64,
    gates: BTreeMap<IpAddr, Oracle>,
    honest_stay: HonestStay,
    calm_incidents: CalmIncidents,
    step_log: StepLog,
    now_ns: u64,
    has_liar: bool,
}

impl Checker {
    #[must_use]
    pub fn new(step_log: StepLog) -> Self {
        Self {
            trace: Trace::default(),
            violation: None,
            leaders: 0,
            acked: 0,
            gates: BTreeMap::new(),
            honest_stay: HonestStay::default(),
            calm_incidents: CalmIncidents::default(),
            step_log,
            now_ns: 0,
            has_liar: false,
        }
    }

    /// Advances true time.
    pub const fn tick(&mut self, now_ns: u64) {
        self.now_ns = now_ns;
    }

    /// Prints a step, if tracing is on.
    pub fn log_step(&self, what: impl FnOnce() -> String) {
        self.step_log.log_step(self.now_ns / 1_000_000, what);
    }

    /// Prints an effect, unless it is routine.
    pub fn wanted(&self, cluster: ClusterId, node: NodeId, effect: &Effect) {
        if !self.step_log.is_on(self.now_ns / 1_000_000) {
            return;
        }
        if let Effect::Send { to, bytes } = effect {
            match Message::decode(bytes) {
                // Skip forwarded accusations, which repeat.
                Ok(Message::Testimony(signed))
                    if signed.verify(cluster).is_ok_and(|accusation| accusation.by == node) =>
                {
                    self.log_step(|| format!("{node} to {to}: {:?}", signed.verify(cluster)));
                }
                Ok(Message::Lease(endpoint, message)) => {
                    self.log_step(|| format!("{node} to {to}: {endpoint}: {message:?}"));
                }
                _ => {}
            }
            return;
        }
        let is_routine = matches!(
            effect,
            Effect::Report(_)
                | Effect::Task(
                    Task::AppendHistory(_)
                        | Task::RememberCertificate { .. }
                        | Task::DatabasePeers(_)
                        | Task::Jobs(_)
                        | Task::Ban(_)
                        | Task::CheckAccess(_)
                )
                | Effect::Extend { .. }
                | Effect::StoreRecords(_)
                | Effect::Task(Task::StoreMemories(_) | Task::Check(_))
        );
        if !is_routine {
            self.log_step(|| format!("{node}: {effect:?}"));
        }
    }

    /// The gate of `node` opens for an address under an epoch, or stays open, until the true instant `end_ns`.
    pub fn opened(&mut self, node: NodeId, address: IpAddr, epoch: Epoch, end_ns: u64) {
        if !self.is_open(node, address) {
            self.log_step(|| format!("{node} opens its gate for {address} under {epoch}"));
        }
        self.trace.numbers(&[self.now_ns, node.0, end_ns]);
        if end_ns <= self.now_ns {
            return self.closed(node, address);
        }
        let gates = self.gates.entry(address).or_insert_with(|| Oracle::new(IDS_MAX, Checks::Everything));
        if let Err(violation) = gates.open(place(node), epoch, self.now_ns, end_ns) {
            self.fail("single_holder", format!("{address}: {violation}"));
        }
    }

    /// The gate of `node` is shut for an address.
    pub fn closed(&mut self, node: NodeId, address: IpAddr) {
        if self.is_open(node, address) {
            self.log_step(|| format!("{node} closes its gate for {address}"));
        }
        self.trace.numbers(&[self.now_ns, node.0]);
        if let Some(gates) = self.gates.get_mut(&address) {
            gates.close(place(node), self.now_ns);
        }
    }

    /// The host of `node` is down, or gone.
    pub fn down(&mut self, node: NodeId) {
        for address in self.gates.keys().copied().collect::<Vec<_>>() {
            self.closed(node, address);
        }
    }

    /// The node that serves `address` now.
    #[must_use]
    pub fn holder(&self, address: IpAddr) -> Option<NodeId> {
        (1..).map(NodeId).take(IDS_MAX).find(|node| self.is_open(*node, address))
    }

    pub(crate) fn is_open(&self, node: NodeId, address: IpAddr) -> bool {
        self.gates.get(&address).is_some_and(|gates| gates.is_open(place(node), self.now_ns))
    }

    #[must_use]
    pub fn takeovers(&self) -> u64 {
        self.gates.values().map(|gates| gates.seen.changes).sum()
    }

    /// The number of isolated servers.
    #[must_use]
    pub fn isolated(&self) -> u64 {
        self.honest_stay.isolated()
    }

    /// Marks `node` as compromised.
    pub fn compromised(&mut self, node: NodeId) {
        self.honest_stay.compromised(node);
    }

    /// Marks `node` as compromised, and able to write any incident.
    pub fn lies(&mut self, node: NodeId) {
        self.log_step(|| format!("{node} begins to lie"));
        self.compromised(node);
        self.has_liar = true;
    }

    /// This honest node may be in quarantine.
    pub const fn scans(&mut self, node: Option<NodeId>) {
        self.honest_stay.scanning = node;
    }

    /// `node` was elected.
    pub fn leads(&mut self, node: NodeId, term: u64) {
        self.log_step(|| format!("{node} leads term {term}"));
        self.trace.numbers(&[self.now_ns, node.0, term]);
        self.leaders += 1;
    }

    /// This command was committed, and has led to this state.
    pub fn committed(&mut self, command: &[u8], state: &State) {
        self.trace.bytes(&state.digest);
        self.step_log.applied(self.now_ns / 1_000_000, NodeId(0), state.applied, command, state);
        if let Err(what) = self.honest_stay.applied(state) {
            self.fail("honest_stay", what);
        }
        if let Err(what) = self.calm_incidents.applied(self.now_ns / 1_000_000, command, state)
            && !self.has_liar
        {
            self.fail("calm_incidents", what);
        }
    }

    /// Records a violation.
    pub fn fail(&mut self, rule: &'static str, what: String) {
        self.log_step(|| format!("VIOLATION of {rule}: {what}"));
        let at_ms = self.now_ns / 1_000_000;
        self.violation.get_or_insert(Violation { rule, what, at_ms });
    }
}

fn place(node: NodeId) -> usize {
    usize::try_from(node.0).unwrap_or(usize::MAX)
}
