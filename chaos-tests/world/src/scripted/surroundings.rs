//! What the scripted world does with the effects that leave a server.

use super::{HOP, World};
use crate::effects::Surroundings;
use crate::server::Server;
use std::collections::BTreeSet;
use std::net::IpAddr;
use stead_proto::command::Command;
use stead_proto::features::access::AccessCheck;
use stead_proto::features::fence::FenceOrder;
use stead_proto::features::notify::Notification;
use stead_proto::features::pages::fetch::{Answer, Fetch, Fetched, Route};
use stead_proto::features::pages::problem::Problem;
use stead_proto::history::HistorySample;
use stead_proto::id::NodeId;
use stead_proto::lease::tiebreaker::Swap;
use stead_proto::memory::Memory;
use stead_proto::mesh::Event;
use stead_proto::mesh::Observation;
use stead_proto::outside::ExternalCheck;
use stead_proto::plan::Epoch;
use stead_proto::time::{Instant, Span};

const FENCE_TAKES: Span = Span::from_ms(3_000);
const NOTIFICATION_TAKES: Span = Span::from_ms(50);
const SWAP_TAKES: Span = Span::from_ms(800);

impl Surroundings for World {
    fn server(&mut self, node: NodeId) -> Option<Server<'_>> {
        let node = self.nodes.get_mut(&node).filter(|node| node.mesh.is_some())?;
        Some(Server { tmpfs: &mut node.records, store: &mut node.store, decided: &mut node.decided })
    }

    fn send(&mut self, from: NodeId, to: NodeId, bytes: Vec<u8>) {
        self.send_datagram(from, to, bytes);
    }

    fn report(&mut self, from: NodeId, bytes: Vec<u8>) {
        self.send_own_report(from, bytes);
    }

    fn forward_report(&mut self, from: NodeId, bytes: Vec<u8>) {
        self.send_evidence(from, &bytes);
    }

    fn open_gate(&mut self, node: NodeId, _: IpAddr, _: Epoch, until: Instant) {
        self.node(node).gate = until;
    }

    fn close_gate(&mut self, node: NodeId, _: IpAddr) {
        self.node(node).gate = Instant::ZERO;
    }

    fn on_joined(&mut self, _: NodeId) {}

    fn on_leaders_rejected(&mut self, node: NodeId) {
        let steps_down =
            self.leader == Some(node) && self.node(node).decided.rejected_leaders.contains(&node);
        if steps_down || !self.majority_follows() {
            self.leader = None;
            self.tell_raft();
        }
    }

    fn campaign(&mut self, node: NodeId, _: u64) {
        self.leader = Some(node);
        self.tell_raft();
        self.publish();
    }

    fn propose(&mut self, node: NodeId, proposal: u64, command: Box<Command>) {
        let done = self.leader == Some(node) && self.majority_follows() && !self.censors.contains(&node);
        if done {
            self.commit(&command);
        }
        self.push(self.now.after(HOP), node, Event::Proposed { proposal, done });
    }

    fn insist(&mut self, from: NodeId, leader: NodeId, command: Box<Command>) {
        if !self.net.cut.contains(&(from, leader)) {
            self.push(self.now.after(HOP), leader, Event::Insisted { from, command });
        }
    }

    fn set_membership(&mut self, _: NodeId, voters: BTreeSet<NodeId>, learners: BTreeSet<NodeId>) {
        self.joint = false;
        self.outside_raft = &self.nodes.keys().copied().collect() - &(&voters | &learners);
    }

    fn accept_term(&mut self, _: NodeId, term: u64, _: NodeId) {
        self.admitted.push(term);
    }

    fn rebuild(&mut self, node: NodeId) {
        assert!(self.diverged.remove(&node), "{node} has the same state as the others");
        self.publish();
    }

    fn rejoin(&mut self, node: NodeId, beyond: Memory) {
        panic!("{node} was rolled back: {beyond:?}");
    }

    fn check(&mut self, node: NodeId, check: ExternalCheck) {
        let result = self.look(check);
        self.push(self.now.after(HOP), node, Event::Checked(result));
    }

    fn fence(&mut self, node: NodeId, order: FenceOrder) {
        let fails = self.outside.fence_fails.contains(&node);
        let failed = fails.then(|| "status 1: no route to the provider".to_string());
        let event = Event::Fenced { node: order.node, epoch: order.epoch, failed };
        self.outside.fenced.push((node, order));
        if !self.outside.fence_hangs.contains(&node) {
            self.push(self.now.after(FENCE_TAKES), node, event);
        }
    }

    fn notify(&mut self, node: NodeId, notification: Notification) {
        let fails = self.outside.notices_fail;
        let failed = fails.then(|| "connection refused".to_string().into());
        let event = Event::Notified { to: notification.to.clone(), failed };
        self.outside.notices.push((self.now, node, !fails, notification));
        self.push(self.now.after(NOTIFICATION_TAKES), node, event);
    }

    fn swap(&mut self, node: NodeId, swap: Swap) {
        if self.outside.without_dns.contains(&node) {
            return;
        }
        let before = self.outside.ballot.clone();
        let result = swap.apply(&mut self.outside.ballot);
        self.outside.swaps += usize::from(self.outside.ballot != before);
        self.push(self.now.after(SWAP_TAKES), node, Event::Swapped { swap, result });
    }

    fn check_access(&mut self, node: NodeId, check: AccessCheck) {
        let result = self.outside.access.answer(self.now, node, check);
        self.push(self.now.after(HOP), node, Event::AccessChecked(result));
    }

    fn fetch_page(&mut self, node: NodeId, fetch: Fetch) {
        let Some(own) = self.outside.pages.get(&node) else { return };
        let result = match fetch.route {
            Route::Here => own.clone(),
            Route::Direct(peer, _) | Route::Forwarded(peer, _) if self.outside.blocked.contains(&peer) => {
                Err(Problem::Timeout)
            }
            Route::HereWithoutRequest | Route::Direct(..) | Route::Forwarded(..) => Ok(Answer::default()),
        };
        self.outside.fetches.push((node, fetch.clone()));
        self.push(self.now.after(HOP), node, Observation::Page(Box::new(Fetched { fetch, result })).into());
    }

    fn append_history(&mut self, node: NodeId, sample: &HistorySample) {
        let unserved: u32 = sample.unserved_ms.iter().map(|(_, ms)| ms).sum();
        let silent: u32 = sample.nodes.iter().map(|(_, seen)| seen.silent_ms).sum();
        let node = self.node(node);
        node.seen_ms += u64::from(sample.span_ms);
        node.unserved_ms += u64::from(unserved);
        node.silent_ms += u64::from(silent);
    }
}
