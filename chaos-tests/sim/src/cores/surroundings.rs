//! What the simulation does with the effects that leave a server.

use super::host::Host;
use super::world::{Leadership, SimEvent, World};
use std::collections::BTreeSet;
use std::net::IpAddr;
use stead_proto::command::Command;
use stead_proto::features::fence::FenceOrder;
use stead_proto::features::notify::Notification;
use stead_proto::id::NodeId;
use stead_proto::lease::tiebreaker::Swap;
use stead_proto::memory::Memory;
use stead_proto::mesh::Event;
use stead_proto::outside::{ExternalCheck, ExternalCheckResult, Front, HostKey, Ssh};
use stead_proto::plan::Epoch;
use stead_proto::time::Instant;
use stead_test_world::effects::Surroundings;
use stead_test_world::server::Server;

/// The host key of the unknown host at a server's former address.
const UNKNOWN_HOST_KEY: HostKey = HostKey([0xee; 32]);
/// How long a fence or a notification takes.
const REQUEST_NS: u64 = 1_000_000_000;

impl Surroundings for World {
    fn server(&mut self, node: NodeId) -> Option<Server<'_>> {
        let host = self.hosts.get_mut(&node)?;
        let decided = &mut host.agent.as_mut()?.decided;
        Some(Server { tmpfs: &mut host.tmpfs, store: &mut host.disk.store, decided })
    }

    fn send(&mut self, from: NodeId, to: NodeId, bytes: Vec<u8>) {
        self.note_agreement(from, to, &bytes);
        let bytes = self.shown_datagram(from, bytes);
        self.send_datagram(from, to, bytes);
    }

    fn report(&mut self, from: NodeId, bytes: Vec<u8>) {
        // This report supersedes the second machine's announcement.
        if self.server(from).is_some_and(|server| !server.decided.joined)
            && let Some(spare) = self.spares.get_mut(&from)
        {
            spare.announced = false;
        }
        let bytes = self.shown_report(from, bytes);
        self.publish(from, &bytes);
    }

    fn forward_report(&mut self, from: NodeId, bytes: Vec<u8>) {
        self.report(from, bytes);
    }

    fn open_gate(&mut self, node: NodeId, address: IpAddr, epoch: Epoch, until: Instant) {
        self.note_lease(node);
        if let Some(host) = self.hosts.get(&node) {
            self.checker.opened(node, address, epoch, host.clock.to_true_time(until));
        }
    }

    fn close_gate(&mut self, node: NodeId, address: IpAddr) {
        self.checker.closed(node, address);
    }

    fn on_joined(&mut self, node: NodeId) {
        if let Some(host) = self.hosts.get_mut(&node) {
            host.moved = false;
        }
        self.tell_raft(node);
    }

    fn on_leaders_rejected(&mut self, node: NodeId) {
        if let Some((_, agent)) = self.hosts.get_mut(&node).and_then(Host::parts) {
            agent.leader.take_if(|leader| agent.decided.rejected_leaders.contains(leader));
            self.once_rejected.extend(agent.decided.rejected_leaders.iter().filter(|other| **other != node));
        }
        self.tell_raft(node);
    }

    fn campaign(&mut self, node: NodeId, highest_term: u64) {
        self.ask_for_votes(node, highest_term);
    }

    fn propose(&mut self, node: NodeId, proposal: u64, command: Box<Command>) {
        let (Some(leadership), round) = (self.leadership(node), self.round()) else { return };
        match self.shown_entry(node, command) {
            Some(command) => self.after(round, SimEvent::Proposal(leadership, proposal, command)),
            None => self.answer(node, round, Event::Proposed { proposal, done: false }),
        }
    }

    fn insist(&mut self, from: NodeId, leader: NodeId, command: Box<Command>) {
        if let Some(command) = self.shown_entry(from, command).filter(|_| self.carries(from, leader)) {
            let delay = self.delay();
            self.after(delay, SimEvent::Message { to: leader, event: Event::Insisted { from, command } });
        }
    }

    fn set_membership(&mut self, node: NodeId, voters: BTreeSet<NodeId>, learners: BTreeSet<NodeId>) {
        let (Some(leadership), round) = (self.leadership(node), self.round()) else { return };
        self.after(round, SimEvent::Members(leadership, voters, learners));
    }

    fn accept_term(&mut self, node: NodeId, term: u64, candidate: NodeId) {
        self.admit(node, (term, candidate));
    }

    fn rebuild(&mut self, node: NodeId) {
        self.checker.fail("equal_states", format!("the state of {node} differs from that of its peers"));
    }

    fn rejoin(&mut self, node: NodeId, beyond: Memory) {
        if self.liar.as_ref().is_some_and(|liar| liar.node != node) {
            self.checker.fail(
                "intact_store",
                format!("{node} takes its store for an old one, and skips to {beyond:?}"),
            );
        }
        if let Some(host) = self.hosts.get_mut(&node) {
            host.rejoin(beyond.clone());
        }
        if let Some(spare) = self.spares.get_mut(&node) {
            spare.announced = false;
        }
        self.checker.log_step(|| format!("{node} was rolled back, and restarts beyond {beyond:?}"));
        self.start(node);
    }

    fn check(&mut self, node: NodeId, check: ExternalCheck) {
        let (result, round) = (self.look(node, check), self.round());
        self.answer(node, round, Event::Checked(result));
    }

    fn fence(&mut self, node: NodeId, order: FenceOrder) {
        self.answer(node, REQUEST_NS, Event::Fenced { node: order.node, epoch: order.epoch, failed: None });
    }

    fn notify(&mut self, node: NodeId, notification: Notification) {
        let is_offline = self.hosts.keys().all(|peer| *peer == node || self.cut.contains(&(node, *peer)));
        let failed = is_offline.then(|| String::from("the network is unreachable").into());
        self.answer(node, REQUEST_NS, Event::Notified { to: notification.to.clone(), failed });
        if !is_offline {
            self.notifications.push(notification);
        }
    }

    fn swap(&mut self, _: NodeId, _: Swap) {
        unreachable!("these sites name no tiebreaker");
    }
}

impl World {
    /// The node's running agent and its term.
    fn leadership(&self, node: NodeId) -> Option<Leadership> {
        let host = self.hosts.get(&node)?;
        Some(Leadership { node, life: host.agent.as_ref()?.life, term: host.disk.vote.0 })
    }

    /// Delivers the result of a task, unless the agent ends before.
    fn answer(&mut self, node: NodeId, after_ns: u64, event: Event) {
        if let Some(Leadership { life, .. }) = self.leadership(node) {
            self.after(after_ns, SimEvent::Inner { node, life, event });
        }
    }

    /// The result of an external check. A server's kernel replies regardless of its agent.
    fn look(&self, from: NodeId, look: ExternalCheck) -> ExternalCheckResult {
        match look {
            ExternalCheck::Ssh { node, at, .. } => {
                let host = self.hosts.get(&node).filter(|_| self.carries(from, node));
                let is_there = |host: &Host| at.iter().any(|at| at.ip() == host.home);
                let shown = host
                    .map(|host| Ssh::Key(if is_there(host) { host.host_key() } else { UNKNOWN_HOST_KEY }));
                ExternalCheckResult::Ssh {
                    node,
                    shown,
                    at: host.filter(|host| is_there(host)).map(|host| host.home),
                }
            }
            ExternalCheck::Peer { endpoint, node, at, .. } => {
                let host = self.hosts.get(&node).filter(|_| self.carries(from, node));
                let shown = host.map_or(Front::Nothing, |host| {
                    if host.faults.shut { Front::Closed } else { Front::AsExpected }
                });
                ExternalCheckResult::Peer { endpoint, port: at.port(), node, shown }
            }
            ExternalCheck::Front { endpoint, holder, at, .. } => {
                // A domain points to the server itself, and its lease has an address that no machine has.
                let spec = self.state.site.endpoints.get(&endpoint).filter(|spec| spec.host.is_some());
                let there = self.checker.is_open(holder.0, spec.map_or(at.ip(), |spec| spec.address))
                    && !self.cut.contains(&(from, holder.0));
                let shown = match self.hosts.get(&holder.0) {
                    Some(host) if there && host.faults.shut => Front::Closed,
                    Some(host) if host.faults.is_booting => Front::Closed,
                    Some(_) if there => Front::AsExpected,
                    Some(_) | None => Front::Nothing,
                };
                ExternalCheckResult::Front { endpoint, port: at.port(), holder, shown }
            }
        }
    }
}
