//! The simulated network, with delay, loss, duplication, reordering and partitions.
//!
//! Datagrams can be lost. Streams (reports, calls, replies) retransmit, so loss only delays them. A cut link
//! ends the connection after `IDLE_MS`. A peer that is connected to one machine of a node rejects a second
//! one. Both match the real transport.
//!
//! **Invariant.** Nothing is delivered from a process that has exited, or from a key that the receiver does
//! not accept.

use super::invariants::Checker;
use super::time::Time;
use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt as _};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use stead_node::agent::simulated::Carrier;
use stead_node::transport::{
    CallError, Datagram, Directory, Inbound, Inboxes, Reply, SendError, Standing, Who,
};
use stead_proto::admin::TransportSeen;
use stead_proto::id::{NodeId, PublicKey};
use stead_proto::time::Instant;
use stead_sim::mesh::equivocation::Equivocator;
use stead_sim::mesh::fixtures::home;
use stead_sim::mesh::swarm::LinkQuality;
use stead_sim::rng::Rng;
use tokio::sync::{Notify, oneshot};

/// The idle timeout of a connection.
const IDLE_MS: u64 = 1_000;
/// How long it takes to connect again, at most.
const DIAL_MS: u64 = 300;
/// The retransmission delay, in addition to a round trip.
const RETRANSMIT_MS: u64 = 25;
/// The retry interval of a rejected machine.
const TURNED_AWAY_MS: u64 = 1_000;
/// The ID offset of a node's second machine.
const SECOND: u64 = 100;
/// The retry interval for a full inbox.
const BUSY_MS: u64 = 2;
/// The prefix of a snapshot frame. Its name contains the real time, so the trace omits its bytes.
const SNAPSHOT: [u8; 3] = [0, 1, 2];

/// Clones share state.
#[derive(Clone, Debug)]
pub struct Net(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    time: Time,
    checker: Checker,
    wires: Mutex<Wires>,
    /// Wakes the delivery task when a packet is due earlier than expected.
    wake: Notify,
}

#[derive(Debug)]
struct Wires {
    rng: Rng,
    link_quality: LinkQuality,
    ports: BTreeMap<NodeId, Port>,
    /// Directed links that are cut.
    cut: BTreeSet<(NodeId, NodeId)>,
    /// Paused processes: since when, and their pending packets in both directions.
    halted: BTreeMap<NodeId, (u64, Vec<Packet>)>,
    /// Nodes whose reports are dropped.
    mute: BTreeSet<NodeId>,
    /// Second machines.
    seconds: BTreeSet<NodeId>,
    /// Since when each pair of machines is disconnected. The lower ID comes first.
    apart: BTreeMap<(NodeId, NodeId), u64>,
    packets: BTreeMap<(u64, u64), Packet>,
    calls: BTreeMap<u64, oneshot::Sender<Result<Vec<u8>, CallError>>>,
    number: u64,
}

/// A process that listens.
#[derive(Clone, Debug)]
pub struct Port {
    /// The agent's start number.
    pub life: u64,
    pub key: PublicKey,
    pub inboxes: Inboxes,
    /// The keys that it accepts.
    pub directory: Directory,
}

#[derive(Debug)]
struct Packet {
    from: NodeId,
    to: NodeId,
    content: Content,
}

#[derive(Clone, Debug)]
enum Content {
    Datagram(Bytes),
    Report(Bytes),
    Call(u64, Bytes),
    Answer(u64, Result<Vec<u8>, CallError>),
    Connected,
}

impl Net {
    #[must_use]
    pub fn new(time: Time, checker: Checker, rng: Rng, link_quality: LinkQuality) -> Self {
        let wires = Wires {
            rng,
            link_quality,
            ports: BTreeMap::new(),
            cut: BTreeSet::new(),
            halted: BTreeMap::new(),
            mute: BTreeSet::new(),
            seconds: BTreeSet::new(),
            apart: BTreeMap::new(),
            packets: BTreeMap::new(),
            calls: BTreeMap::new(),
            number: 0,
        };
        Self(Arc::new(Shared { time, checker, wires: Mutex::new(wires), wake: Notify::new() }))
    }

    /// Attaches a process.
    pub fn plug(&self, node: NodeId, port: Port) {
        let mut wires = self.lock();
        let peers: Vec<NodeId> =
            wires.ports.keys().copied().filter(|peer| node_of(*peer) != node_of(node)).collect();
        wires.ports.insert(node, port);
        if node != node_of(node) {
            wires.seconds.insert(node);
        }
        for peer in peers {
            wires.apart.insert(pair(node, peer), 0);
            self.reconnect(&mut wires, node, peer);
        }
    }

    /// Detaches a process that has exited.
    pub fn unplug(&self, node: NodeId) {
        let mut wires = self.lock();
        if wires.ports.remove(&node).is_some() {
            let now = self.0.time.ms();
            let peers: Vec<NodeId> = wires.ports.keys().copied().collect();
            for peer in peers {
                wires.apart.entry(pair(node, peer)).or_insert(now);
            }
        }
    }

    /// Removes a second machine permanently.
    pub fn forget(&self, second: NodeId) {
        self.unplug(second);
        let mut wires = self.lock();
        wires.seconds.remove(&second);
        wires.apart.retain(|(one, other), _| *one != second && *other != second);
    }

    /// Replaces the set of cut links. Returns how many changed.
    pub fn cut(&self, links: BTreeSet<(NodeId, NodeId)>) -> u64 {
        let mut wires = self.lock();
        let changed: Vec<_> = wires.cut.symmetric_difference(&links).copied().collect();
        wires.cut = links;
        for (from, to) in &changed {
            if wires.joins(*from, *to) {
                self.reconnect(&mut wires, *from, *to);
            } else {
                let now = self.0.time.ms();
                wires.apart.entry(pair(*from, *to)).or_insert(now);
            }
        }
        u64::try_from(changed.len()).unwrap_or(u64::MAX)
    }

    /// Pauses or resumes a process. After a long pause its connections have timed out, and their packets are
    /// lost.
    pub fn halt(&self, node: NodeId, still: bool) {
        let (mut wires, now) = (self.lock(), self.0.time.ms());
        let peers: Vec<NodeId> = wires.ports.keys().copied().filter(|peer| *peer != node).collect();
        if still {
            wires.halted.entry(node).or_insert((now, Vec::new()));
            for peer in peers {
                wires.apart.entry(pair(node, peer)).or_insert(now);
            }
        } else if let Some((since, waits)) = wires.halted.remove(&node) {
            for peer in peers {
                self.reconnect(&mut wires, node, peer);
            }
            if now.saturating_sub(since) < IDLE_MS {
                waits.into_iter().for_each(|packet| self.enqueue(&mut wires, 0, packet));
            }
        }
    }

    /// Sets whether a node's reports are dropped. Other messages are unaffected.
    pub fn mute(&self, node: NodeId, is_mute: bool) {
        let mute = &mut self.lock().mute;
        if is_mute {
            mute.insert(node)
        } else {
            mute.remove(&node)
        };
    }

    pub fn set_link_quality(&self, link_quality: LinkQuality) {
        self.lock().link_quality = link_quality;
    }

    /// Delivers for as long as the run lasts.
    pub async fn deliver(self) {
        loop {
            let now = self.0.time.ms();
            loop {
                let due = {
                    let mut wires = self.lock();
                    let first = wires.packets.first_entry().filter(|first| first.key().0 <= now);
                    first.map(std::collections::btree_map::OccupiedEntry::remove)
                };
                let Some(packet) = due else { break };
                self.hand_over(now, packet);
            }
            let next = self.lock().packets.first_key_value().map(|((due, _), _)| *due);
            let pause = next.map_or(Duration::from_secs(3_600), |due| Duration::from_millis(due - now));
            tokio::select! {
                biased;
                () = self.0.wake.notified() => {}
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// The inboxes of a running process.
    #[must_use]
    pub fn inboxes(&self, node: NodeId) -> Option<Inboxes> {
        let wires = self.lock();
        wires.ports.get(&node).filter(|_| !wires.halted.contains_key(&node)).map(|port| port.inboxes.clone())
    }

    /// Schedules a reconnect if two nodes can reach each other and their connection has timed out.
    fn reconnect(&self, wires: &mut Wires, one: NodeId, other: NodeId) {
        if !wires.joins(one, other) {
            return;
        }
        let now = self.0.time.ms();
        let Some(since) = wires.apart.remove(&pair(one, other)) else { return };
        if now.saturating_sub(since) >= IDLE_MS || since == 0 {
            let dialled = wires.rng.between(2, DIAL_MS);
            // Until then they are still apart.
            wires.apart.insert(pair(one, other), since);
            for (from, to) in [(one, other), (other, one)] {
                self.enqueue(wires, dialled, Packet { from, to, content: Content::Connected });
            }
        }
    }

    fn enqueue(&self, wires: &mut Wires, in_ms: u64, packet: Packet) {
        let due = self.0.time.ms() + in_ms;
        wires.number += 1;
        let place = (due, wires.number);
        if wires.packets.first_key_value().is_none_or(|(first, _)| place < *first) {
            self.0.wake.notify_one();
        }
        wires.packets.insert(place, packet);
    }

    fn post(&self, life: u64, mut packet: Packet) -> Result<(), SendError> {
        let mut wires = self.lock();
        packet.to = wires.machine_of(self.0.time.ms(), packet.from, packet.to);
        if wires.ports.get(&packet.from).is_none_or(|port| port.life != life) {
            return Err(SendError::NotConnected);
        }
        if wires.are_apart(self.0.time.ms(), packet.from, packet.to) {
            return Err(SendError::NotConnected);
        }
        if matches!(packet.content, Content::Report(_)) && wires.mute.contains(&packet.from) {
            return Ok(());
        }
        let is_datagram = matches!(packet.content, Content::Datagram(_));
        let link_quality = wires.link_quality;
        let mut in_ms = link_quality.delay(&mut wires.rng);
        let mut copies = 1;
        if is_datagram {
            copies = u32::from(!wires.rng.chance(link_quality.loss_ppm));
            copies *= 1 + u32::from(wires.rng.chance(link_quality.twice_ppm));
        } else {
            while wires.rng.chance(link_quality.loss_ppm) {
                in_ms += RETRANSMIT_MS + 2 * link_quality.delay(&mut wires.rng);
            }
        }
        for _ in 0..copies {
            let Packet { from, to, ref content } = packet;
            self.enqueue(&mut wires, in_ms, Packet { from, to, content: content.clone() });
            in_ms = link_quality.delay(&mut wires.rng);
        }
        Ok(())
    }

    fn hand_over(&self, now: u64, packet: Packet) {
        let Packet { from, to, content } = packet;
        let port = {
            let mut wires = self.lock();
            if wires.cut.contains(&(from, to)) {
                return;
            }
            let still = [from, to].into_iter().find(|node| wires.halted.contains_key(node));
            if let Some((_, waits)) = still.and_then(|node| wires.halted.get_mut(&node)) {
                return waits.push(Packet { from, to, content });
            }
            if matches!(content, Content::Connected) {
                if !wires.joins(from, to) {
                    return;
                }
                if let Some(inbound) = wires.turned_away(now, from, to) {
                    self.enqueue(&mut wires, TURNED_AWAY_MS, Packet { from, to, content });
                    let inboxes = wires.ports.get(&to).map(|port| port.inboxes.clone());
                    drop(inboxes.map(|inboxes| inboxes.messages.try_send(inbound)));
                    return;
                }
                wires.apart.remove(&pair(from, to));
            }
            let Some(sender) = wires.ports.get(&from).map(|port| port.key) else { return };
            let Some(port) = wires.ports.get(&to).cloned() else { return };
            if port.directory.standing(&sender) != Standing::Accepted(Who::Node(node_of(from))) {
                return;
            }
            port
        };
        let waits = !matches!(content, Content::Datagram(_) | Content::Answer(..));
        if waits && port.inboxes.messages.capacity() == 0 {
            let mut wires = self.lock();
            return self.enqueue(&mut wires, BUSY_MS, Packet { from, to, content });
        }
        self.record(now, from, to, &content);
        let node = node_of(from);
        let message = match content {
            Content::Datagram(bytes) => {
                // A full inbox loses it, as the agent's own transport does.
                let _ = port.inboxes.datagrams.try_send(Datagram { from: node, bytes, at: Instant::ZERO });
                return;
            }
            Content::Answer(call, answer) => {
                if let Some(caller) = self.lock().calls.remove(&call) {
                    let _ = caller.send(answer);
                }
                return;
            }
            Content::Connected => Inbound::Connected { peer: node },
            Content::Report(bytes) => {
                Inbound::Report { from: node, at: Some(home(from)), bytes: bytes.to_vec() }
            }
            Content::Call(call, frame) => {
                let (reply, answer) = Reply::channel();
                let (net, life) = (self.clone(), port.life);
                tokio::spawn(async move {
                    let answer = answer.await.map_err(|_| CallError::Refused);
                    let _ =
                        net.post(life, Packet { from: to, to: from, content: Content::Answer(call, answer) });
                });
                Inbound::Raft { from: node, bytes: frame.to_vec(), reply }
            }
        };
        // Capacity was checked above, so this fails only if the process is exiting.
        let _ = port.inboxes.messages.try_send(message);
    }

    fn record(&self, now: u64, from: NodeId, to: NodeId, content: &Content) {
        self.0.checker.record(|trace| match content {
            Content::Connected => trace.numbers(&[now, from.0, to.0, 0]),
            Content::Datagram(bytes) => {
                trace.numbers(&[now, from.0, to.0, 1]);
                trace.bytes(bytes);
            }
            Content::Report(bytes) => {
                trace.numbers(&[now, from.0, to.0, 2]);
                trace.bytes(bytes);
            }
            Content::Call(call, frame) => {
                trace.numbers(&[now, from.0, to.0, 3, *call]);
                if !frame.starts_with(&SNAPSHOT) {
                    trace.bytes(frame);
                }
            }
            Content::Answer(call, answer) => {
                trace.numbers(&[now, from.0, to.0, 4, *call]);
                trace.bytes(answer.as_deref().unwrap_or_default());
            }
        });
    }

    fn lock(&self) -> MutexGuard<'_, Wires> {
        self.0.wires.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Wires {
    /// Whether packets go both ways between two processes that run.
    fn joins(&self, one: NodeId, other: NodeId) -> bool {
        let cut = self.cut.contains(&(one, other)) || self.cut.contains(&(other, one));
        let still = self.halted.contains_key(&one) || self.halted.contains_key(&other);
        node_of(one) != node_of(other)
            && !cut
            && !still
            && self.ports.contains_key(&one)
            && self.ports.contains_key(&other)
    }

    /// The machine of `node` to which `from` is connected. Defaults to the first.
    fn machine_of(&self, now: u64, from: NodeId, node: NodeId) -> NodeId {
        let (first, second) = (node_of(node), second(node));
        let is_second = self.seconds.contains(&second) && !self.are_apart(now, from, second);
        if is_second { second } else { first }
    }

    /// The receiver's event if either side is already connected to the other node's other machine.
    fn turned_away(&self, now: u64, from: NodeId, to: NodeId) -> Option<Inbound> {
        let has_another = |one: NodeId, other: NodeId| {
            self.seconds.contains(&second(other)) && !self.are_apart(now, one, twin(other))
        };
        if has_another(to, from) {
            Some(Inbound::Copied { peer: node_of(from), at: home(from) })
        } else if has_another(from, to) {
            Some(Inbound::Refused { peer: node_of(from) })
        } else {
            None
        }
    }

    fn are_apart(&self, now: u64, one: NodeId, other: NodeId) -> bool {
        let since = self.apart.get(&pair(one, other));
        since.is_some_and(|since| now.saturating_sub(*since) >= IDLE_MS || *since == 0)
    }
}

/// The second machine of a node.
#[must_use]
pub const fn second(node: NodeId) -> NodeId {
    NodeId(node.0 % SECOND + SECOND)
}

/// The node to which a machine belongs.
const fn node_of(machine: NodeId) -> NodeId {
    NodeId(machine.0 % SECOND)
}

/// The other machine of the same node.
fn twin(machine: NodeId) -> NodeId {
    if machine == node_of(machine) { second(machine) } else { node_of(machine) }
}

fn pair(one: NodeId, other: NodeId) -> (NodeId, NodeId) {
    (one.min(other), one.max(other))
}

/// The network handle of one process.
#[derive(Debug)]
pub struct Wire {
    pub me: NodeId,
    /// The agent's start number.
    pub life: u64,
    pub net: Net,
    /// Alters the reports for one peer.
    pub equivocator: Arc<OnceLock<Equivocator>>,
}

impl Wire {
    fn post(&self, to: NodeId, content: Content) -> Result<(), SendError> {
        self.net.post(self.life, Packet { from: self.me, to, content })
    }
}

impl Carrier for Wire {
    fn send_datagram(&self, to: NodeId, bytes: Bytes) -> Result<(), SendError> {
        self.post(to, Content::Datagram(bytes))
    }

    fn send_report(&self, to: NodeId, bytes: Bytes) -> Result<(), SendError> {
        let other = self.equivocator.get().and_then(|face| face.shown(to, &bytes));
        self.post(to, Content::Report(other.unwrap_or(bytes)))
    }

    fn send_forwarded_report(&self, to: NodeId, bytes: Bytes) -> Result<(), SendError> {
        self.post(to, Content::Report(bytes))
    }

    fn call(
        &self,
        to: NodeId,
        frame: Bytes,
        deadline: Duration,
        _answer_bytes_max: usize,
    ) -> BoxFuture<'_, Result<Vec<u8>, CallError>> {
        async move {
            let (caller, answer) = oneshot::channel();
            let call = {
                let mut wires = self.net.lock();
                wires.number += 1;
                let call = wires.number;
                wires.calls.insert(call, caller);
                call
            };
            let posted = self.post(to, Content::Call(call, frame));
            let answer = match posted {
                Ok(()) => tokio::time::timeout(deadline, answer).await,
                Err(error) => Ok(Ok(Err(error.into()))),
            };
            self.net.lock().calls.remove(&call);
            answer.map_err(|_| CallError::TimedOut)?.map_err(|_| CallError::Lost)?
        }
        .boxed()
    }

    fn round_trips(&self) -> Vec<(NodeId, Duration)> {
        let now = self.net.0.time.ms();
        let wires = self.net.lock();
        let others = wires.ports.keys().filter(|peer| node_of(**peer) != node_of(self.me));
        let peers = others.filter(|peer| !wires.are_apart(now, self.me, **peer));
        let rtt = Duration::from_millis(2 * wires.link_quality.delay_ms);
        peers.map(|peer| (node_of(*peer), rtt)).collect()
    }

    fn seen(&self) -> TransportSeen {
        TransportSeen::default()
    }
}
