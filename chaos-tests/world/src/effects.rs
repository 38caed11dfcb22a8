//! Carries out the effects of a core. One that stays on its server is finished here, and the others go to the [`Surroundings`].

use crate::server::Server;
use std::collections::BTreeSet;
use std::net::IpAddr;
use stead_proto::command::Command;
use stead_proto::features::access::AccessCheck;
use stead_proto::features::fence::FenceOrder;
use stead_proto::features::notify::Notification;
use stead_proto::features::pages::fetch::Fetch;
use stead_proto::history::HistorySample;
use stead_proto::id::NodeId;
use stead_proto::lease::tiebreaker::Swap;
use stead_proto::memory::Memory;
use stead_proto::mesh::{Effect, Task};
use stead_proto::outside::ExternalCheck;
use stead_proto::plan::Epoch;
use stead_proto::time::Instant;

/// The network, the kernels, Raft and the services outside the mesh. A method that is named after a [`Task`] delivers
/// the event with its result, if the task has one.
pub trait Surroundings {
    /// `None` if its agent does not run.
    fn server(&mut self, node: NodeId) -> Option<Server<'_>>;

    fn send(&mut self, from: NodeId, to: NodeId, bytes: Vec<u8>);
    fn report(&mut self, from: NodeId, bytes: Vec<u8>);
    fn forward_report(&mut self, from: NodeId, bytes: Vec<u8>);

    /// Opens the gate, or keeps it open, until an instant of the node's own clock.
    fn open_gate(&mut self, node: NodeId, address: IpAddr, epoch: Epoch, until: Instant);
    fn close_gate(&mut self, node: NodeId, address: IpAddr);

    /// Called after [`crate::server::Decided::joined`] was set.
    fn on_joined(&mut self, node: NodeId);
    /// Called after [`crate::server::Decided::rejected_leaders`] was replaced.
    fn on_leaders_rejected(&mut self, node: NodeId);
    fn campaign(&mut self, node: NodeId, highest_term: u64);
    fn propose(&mut self, node: NodeId, proposal: u64, command: Box<Command>);
    fn insist(&mut self, node: NodeId, leader: NodeId, command: Box<Command>);
    fn set_membership(&mut self, node: NodeId, voters: BTreeSet<NodeId>, learners: BTreeSet<NodeId>);
    fn accept_term(&mut self, node: NodeId, term: u64, candidate: NodeId);
    fn rebuild(&mut self, node: NodeId);
    fn rejoin(&mut self, node: NodeId, beyond: Memory);

    fn check(&mut self, node: NodeId, check: ExternalCheck);
    fn fence(&mut self, node: NodeId, order: FenceOrder);
    fn notify(&mut self, node: NodeId, notification: Notification);
    fn swap(&mut self, node: NodeId, swap: Swap);
    fn check_access(&mut self, _node: NodeId, _check: AccessCheck) {}
    fn fetch_page(&mut self, _node: NodeId, _fetch: Fetch) {}
    fn append_history(&mut self, _node: NodeId, _sample: &HistorySample) {}
}

/// Carries out one effect of the core of `node`, unless its agent has ended meanwhile.
pub fn carry_out(world: &mut impl Surroundings, node: NodeId, effect: Effect) {
    let Some(Server { tmpfs, decided, .. }) = world.server(node) else { return };
    match effect {
        Effect::StoreRecords(records) => *tmpfs = Some(records),
        Effect::Send { to, bytes } => world.send(node, to, bytes),
        Effect::Report(bytes) => world.report(node, bytes),
        Effect::ForwardReport(bytes) => world.forward_report(node, bytes),
        Effect::Serve { endpoint, serving } => {
            decided.serves.insert(endpoint, (serving.spec.address, serving.epoch));
            world.open_gate(node, serving.spec.address, serving.epoch, serving.until);
        }
        Effect::Extend { endpoint, until } => {
            if let Some((address, epoch)) = decided.serves.get(&endpoint).copied() {
                world.open_gate(node, address, epoch, until);
            }
        }
        Effect::StopServing { endpoint, serving } => {
            decided.serves.remove(&endpoint);
            world.close_gate(node, serving.spec.address);
        }
        Effect::TellGuard { endpoint, end } => drop(decided.lease_ends.insert(endpoint, end)),
        Effect::Forward(forwarding) => decided.forwarding = *forwarding,
        Effect::Route(destinations) => decided.destinations = destinations,
        Effect::Isolate(member) => drop(decided.refused.insert(member.id)),
        Effect::IsolateSelf => decided.is_isolated = true,
        Effect::ResetDeadManTimer => {}
        Effect::Task(task) => run_task(world, node, task),
    }
}

fn run_task(world: &mut impl Surroundings, node: NodeId, task: Task) {
    let Some(Server { store, decided, .. }) = world.server(node) else { return };
    match task {
        Task::StoreMemories(memories) => store.memories = memories,
        Task::StoreIsolations(isolations) => store.isolations = isolations,
        Task::HoldingPage { on, .. } => decided.holding_page = on,
        Task::DatabasePeers(peers) => decided.database_peers = peers,
        Task::Jobs(orders) => decided.jobs = orders,
        Task::SendLastChanges(handovers) => decided.handovers = handovers,
        Task::FindDeployment { jobs, .. } => {
            (decided.scans, decided.scanned_jobs) = (decided.scans + 1, jobs)
        }
        Task::Write(endpoints) => decided.written = endpoints,
        Task::Join => {
            decided.joined = true;
            world.on_joined(node);
        }
        Task::Withdraw => decided.joined = false,
        Task::RejectAsLeaders(nodes) => {
            decided.rejected_leaders = nodes;
            world.on_leaders_rejected(node);
        }
        Task::Campaign { highest_term } => world.campaign(node, highest_term),
        Task::Propose { proposal, command } => world.propose(node, proposal, command),
        Task::Insist { leader, command } => world.insist(node, leader, command),
        Task::SetMembership { voters, learners } => world.set_membership(node, voters, learners),
        Task::AcceptTerm { term, node: candidate } => world.accept_term(node, term, candidate),
        Task::ReloadState => world.rebuild(node),
        Task::Rejoin(beyond) => world.rejoin(node, beyond),
        Task::Check(check) => world.check(node, check),
        Task::CheckAccess(check) => world.check_access(node, check),
        Task::FetchPage(fetch) => world.fetch_page(node, *fetch),
        Task::Fence(order) => world.fence(node, order),
        Task::Notify(notification) => world.notify(node, *notification),
        Task::Swap { swap, .. } => world.swap(node, swap),
        Task::AppendHistory(sample) => world.append_history(node, &sample),
        // No core learns the result of these.
        Task::Distrust(_) | Task::RememberCertificate { .. } | Task::Ban(_) => {}
    }
}
