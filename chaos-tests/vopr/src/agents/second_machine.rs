//! A second machine that boots a copy of a node's disk, beside the first or instead of it.
//!
//! **Invariant.** The first machine's disk is outdated as soon as the second one joins.

use super::invariants::Checker;
use super::machine::Machine;
use super::net::{Net, Port};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use stead_node::agent::simulated::{Agent, Host, Witness};
use stead_node::storage::SimDisk;
use stead_proto::id::NodeId;
use stead_proto::mesh::Task;
use stead_proto::state::State;
use tokio::task::JoinHandle;

/// The machine, with its agent.
#[derive(Debug)]
pub(super) struct SecondMachine {
    pub(super) machine: Machine,
    took_part: Arc<AtomicBool>,
    life: JoinHandle<()>,
}

/// Marks the first machine's disk as outdated when the second one joins.
struct JoinObserver {
    machine: NodeId,
    checker: Checker,
    first: SimDisk,
    took_part: Arc<AtomicBool>,
}

impl SecondMachine {
    /// Starts its agent; `first` is the disk that it was copied from.
    pub(super) fn start(
        machine: Machine,
        mut host: Host,
        first: SimDisk,
        net: Net,
        checker: Checker,
    ) -> Self {
        let took_part = Arc::new(AtomicBool::new(false));
        let onlooker = JoinObserver { machine: machine.id, checker, first, took_part: took_part.clone() };
        host.witness = Arc::new(onlooker);
        let life = tokio::spawn(live(machine.id, machine.lives, host, net));
        Self { machine, took_part, life }
    }

    /// Switches the machine off. Returns whether it had joined.
    pub(super) fn stop(&self, net: &Net) -> bool {
        self.life.abort();
        net.forget(self.machine.id);
        self.took_part.load(Ordering::Relaxed)
    }
}

/// Runs the agent until it is stopped or detects that it is outdated.
async fn live(machine: NodeId, life: u64, host: Host, net: Net) {
    let key = stead_sim::mesh::fixtures::key(host.me.0).public();
    let Ok(mut agent) = Agent::start(host).await else { return };
    let port = Port { life, key, inboxes: agent.inboxes.clone(), directory: agent.directory.clone() };
    net.plug(machine, port);
    agent.ended().await;
    net.unplug(machine);
}

impl Witness for JoinObserver {
    fn applied(&self, _node: NodeId, index: u64, command: &[u8], state: &State) {
        self.checker.applied(self.machine, index, command, state);
    }

    fn wanted(&self, _node: NodeId, task: &Task) {
        self.checker.wanted(self.machine, task);
        if matches!(task, Task::Join) {
            self.first.mark_outdated();
            self.took_part.store(true, Ordering::Relaxed);
        }
    }
}
