//! The connection table: live connections, addresses to dial, and the choice between duplicates.
//!
//! **Invariant.** At most [`LIVE_MAX`] connections per peer and plane. The first is used for sending; all are
//! read. A connection is listed only if its key is in the directory. Check and insertion share one lock, so
//! they cannot race with an eviction.
//!
//! The first machine to connect with a peer's key keeps its place. A second one, such as a cloned disk, is
//! rejected while the first is alive.
//!
//! Deliberately absent: tasks and waiting. Every function here returns at once.

use super::addresses::{KnownAddresses, canonical};
use super::counters::LiveCounters;
use super::directory::{Directory, Standing, Table, Who};
use super::error::Close;
use super::plane::Plane;
use super::profile::{CALLS_AT_ONCE_MAX, OPERATOR_CALLS_AT_ONCE_MAX, OPERATOR_CONNECTIONS_MAX, Profile};
use bytes::Bytes;
use quinn::Connection;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::AtomicU32;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use stead_proto::id::{NodeId, PublicKey};
use stead_proto::limits::NODES_MAX;
use tokio::sync::{Notify, Semaphore};

/// Two from a simultaneous dial, and one that is being replaced.
const LIVE_MAX: usize = 3;
/// Forwarded reports queued per peer.
const FORWARDED_MAX: usize = 4;

/// Simultaneous dials cannot explain this many duplicates in so short a time.
const DUPLICATE_KEY_TIMES: u32 = 3;
const DUPLICATE_KEY_WINDOW: Duration = Duration::from_secs(60);

/// With addresses for this many peers, those of peers outside the directory are dropped.
const HINTS_MAX: usize = 2 * NODES_MAX;

/// One authenticated connection.
#[derive(Debug)]
pub(super) struct Live {
    pub(super) connection: Connection,
    pub(super) key: PublicKey,
    pub(super) who: Who,
    pub(super) plane: Plane,
    pub(super) dialled_by: NodeId,
    /// The peer's address at the end of the handshake. A handshake needs a round trip, so this cannot be
    /// spoofed.
    opened_from: SocketAddr,
    pub(super) since: Instant,
    /// Calls in a row that timed out.
    pub(super) timeouts: AtomicU32,
    /// The free space of the empty datagram send buffer.
    room_bytes: usize,
}

impl Live {
    pub(super) fn new(
        connection: Connection,
        key: PublicKey,
        who: Who,
        plane: Plane,
        dialled_by: NodeId,
    ) -> Self {
        let room_bytes = connection.datagram_send_buffer_space();
        let (since, timeouts) = (Instant::now(), AtomicU32::new(0));
        let opened_from = canonical(connection.remote_address());
        Self { connection, key, who, plane, dialled_by, opened_from, since, timeouts, room_bytes }
    }

    /// The peer's address, or `None` if it has migrated: a new address may be spoofed until its path is
    /// validated (RFC 9000, section 9.3).
    pub(super) fn at(&self) -> Option<IpAddr> {
        let here = canonical(self.connection.remote_address()).ip();
        (here == self.opened_from.ip()).then_some(here)
    }

    fn has_unsent(&self) -> bool {
        let waits = self.connection.datagram_send_buffer_space() < self.room_bytes;
        waits && self.connection.close_reason().is_none()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Admitted {
    /// It is the only one of its peer and plane.
    Alone,
    /// Another connection exists. The worse one must be closed after a delay.
    Contested,
}

/// Wakes one peer's tasks.
#[derive(Clone, Debug, Default)]
pub(super) struct Wakers {
    /// A connection was added or removed.
    pub(super) changed: Arc<Notify>,
    /// Dial now.
    pub(super) poke: Arc<Notify>,
    /// A report is queued.
    pub(super) report: Arc<Notify>,
}

#[derive(Debug, Default)]
struct Slot {
    live: Vec<Arc<Live>>,
    /// How often the slot went from empty to connected.
    generation: u64,
    wakers: Wakers,
    /// The newest report that was not sent yet.
    report: Option<Bytes>,
    /// Other nodes' reports to forward.
    forwarded: VecDeque<Bytes>,
}

/// A second machine with the key of a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Copy {
    pub(super) of: NodeId,
    pub(super) at: IpAddr,
}

/// Counts connections that use a connected peer's key from another address.
#[derive(Debug, Default)]
struct DuplicateKeyUses {
    times: u32,
    last: Option<Instant>,
}

impl DuplicateKeyUses {
    /// Counts one, and returns whether a second machine must exist.
    fn add(&mut self, is_sure: bool) -> bool {
        let now = Instant::now();
        let is_new = self.last.replace(now).is_none_or(|last| now - last > DUPLICATE_KEY_WINDOW);
        self.times = if is_new { 1 } else { self.times.saturating_add(1) };
        is_sure || self.times >= DUPLICATE_KEY_TIMES
    }
}

#[derive(Debug, Default)]
struct State {
    slots: BTreeMap<(NodeId, Plane), Slot>,
    duplicate_key_uses: BTreeMap<NodeId, DuplicateKeyUses>,
    /// Connections on the admin plane.
    admin_connections: Vec<Arc<Live>>,
    /// Operators' recent addresses.
    operators: KnownAddresses,
    hints: BTreeMap<NodeId, KnownAddresses>,
    permits: BTreeMap<PublicKey, Arc<Semaphore>>,
}

/// All connections of one node.
#[derive(Debug)]
pub(super) struct Links {
    me: NodeId,
    pub(super) directory: Directory,
    /// An older connection cannot stem from the same simultaneous dial as a new one.
    duplicate_age_max: Duration,
    pub(super) counters: LiveCounters,
    /// A connection was added or removed.
    pub(super) changed: Notify,
    state: Mutex<State>,
}

impl Links {
    pub(super) fn new(me: NodeId, directory: Directory, profile: &Profile) -> Self {
        Self {
            me,
            directory,
            duplicate_age_max: profile.dial_max.saturating_add(profile.idle_timeout / 2),
            counters: LiveCounters::default(),
            changed: Notify::new(),
            state: Mutex::default(),
        }
    }

    /// Registers a new connection, or returns the code with which to close it.
    pub(super) fn admit(&self, live: &Arc<Live>) -> Result<Admitted, Close> {
        let mut state = self.lock();
        if self.directory.standing(&live.key) != Standing::Accepted(live.who) {
            return Err(Close::Evicted);
        }
        match (live.plane, live.who) {
            (Plane::Admin, _) => state.admit_admin(live),
            (Plane::Raft | Plane::Report, Who::Operator) => Err(Close::WrongPlane),
            (Plane::Raft | Plane::Report, Who::Node(id)) if id == self.me => Err(Close::WrongPlane),
            (Plane::Raft | Plane::Report, Who::Node(id)) => {
                state.hints.entry(id).or_default().see(live.connection.remote_address());
                let admitted = self.admit_node(state.slots.entry((id, live.plane)).or_default(), live);
                self.changed.notify_one();
                Ok(admitted)
            }
        }
    }

    fn admit_node(&self, slot: &mut Slot, live: &Arc<Live>) -> Admitted {
        let place = match slot.live.first() {
            None => {
                slot.generation += 1;
                0
            }
            Some(old) => usize::from(!self.better(old, live)),
        };
        slot.live.insert(place, live.clone());
        for worst in slot.live.drain(slot.live.len().min(LIVE_MAX)..) {
            self.counters.duplicates.add();
            Close::Duplicate.close(&worst.connection);
        }
        slot.wakers.changed.notify_one();
        if slot.live.len() > 1 { Admitted::Contested } else { Admitted::Alone }
    }

    /// Whether `new` replaces `old`. A peer dials only while it has no connection, so a second dial by the
    /// same side, or a much later one, means that `old` is dead at the peer. Otherwise both sides dialled at
    /// once, and both keep the connection that the lower ID dialled. A connection from another address may be
    /// a second machine with the same key, so `old` then stays until it ends.
    fn better(&self, old: &Live, new: &Live) -> bool {
        old.opened_from == new.opened_from
            && (old.dialled_by == new.dialled_by
                || new.since.saturating_duration_since(old.since) > self.duplicate_age_max
                || new.dialled_by < old.dialled_by)
    }

    /// Forgets a connection that has ended.
    pub(super) fn remove(&self, live: &Arc<Live>) {
        let mut state = self.lock();
        state.admin_connections.retain(|other| !Arc::ptr_eq(other, live));
        let Who::Node(id) = live.who else { return };
        let State { slots, hints, .. } = &mut *state;
        let Some(slot) = slots.get_mut(&(id, live.plane)) else { return };
        slot.live.retain(|other| !Arc::ptr_eq(other, live));
        slot.wakers.changed.notify_one();
        // Record the current address: the connection may have migrated.
        hints.entry(id).or_default().see(live.connection.remote_address());
        self.changed.notify_one();
    }

    /// Closes duplicate connections. Only the lower ID does so at first, or each side might close a different
    /// one. A duplicate that remains at the second call (`again`) comes from a process that knows no other
    /// connection.
    pub(super) fn settle(&self, live: &Arc<Live>, again: bool) -> Option<Copy> {
        let Who::Node(id) = live.who else { return None };
        if id < self.me && !again {
            return None;
        }
        let mut state = self.lock();
        let State { slots, duplicate_key_uses, .. } = &mut *state;
        let slot = slots.get(&(id, live.plane))?;
        let first = slot.live.first().filter(|first| !Arc::ptr_eq(first, live))?;
        for worse in slot.live.iter().skip(1) {
            self.counters.duplicates.add();
            Close::Duplicate.close(&worse.connection);
        }
        let is_from_elsewhere = first.opened_from != live.opened_from && live.plane == Plane::Report;
        // A connected peer never dials again. Otherwise both sides may have dialled at once over different
        // paths.
        let is_sure = again || (first.dialled_by == live.dialled_by && live.dialled_by == id);
        let is_copy = is_from_elsewhere && duplicate_key_uses.entry(id).or_default().add(is_sure);
        is_copy.then(|| Copy { of: id, at: live.opened_from.ip() })
    }

    /// Closes and removes everything that the directory no longer accepts. Returns the table that was used.
    pub(super) fn enforce(&self) -> Arc<Table> {
        let mut state = self.lock();
        // Read under the lock, or an old table could evict a connection that a newer one admitted.
        let table = self.directory.table();
        let stays = |live: &Arc<Live>| {
            let stays = table.standing(&live.key) == Standing::Accepted(live.who);
            if !stays {
                self.counters.evicted.add();
                Close::Evicted.close(&live.connection);
            }
            stays
        };
        state.admin_connections.retain(stays);
        for slot in state.slots.values_mut() {
            slot.live.retain(stays);
            slot.wakers.changed.notify_one();
        }
        state.slots.retain(|(id, _), _| table.peers(self.me).any(|peer| peer == *id));
        state.duplicate_key_uses.retain(|id, _| table.peers(self.me).any(|peer| peer == *id));
        state.permits.retain(|key, _| matches!(table.standing(key), Standing::Accepted(_)));
        self.changed.notify_one();
        table
    }

    /// The connection to send on.
    pub(super) fn best(&self, peer: NodeId, plane: Plane) -> Option<Arc<Live>> {
        self.lock().slots.get(&(peer, plane))?.live.first().cloned()
    }

    /// All connections with a peer.
    pub(super) fn all(&self, peer: NodeId) -> Vec<Arc<Live>> {
        let state = self.lock();
        Plane::BETWEEN_NODES
            .iter()
            .filter_map(|plane| state.slots.get(&(peer, *plane)))
            .flat_map(|slot| slot.live.iter().cloned())
            .collect()
    }

    /// Whether datagrams wait to be sent, on any connection.
    pub(super) fn has_unsent(&self) -> bool {
        let state = self.lock();
        state.slots.values().flat_map(|slot| &slot.live).any(|live| live.has_unsent())
    }

    /// The peers with a live report plane, and their connection generations.
    pub(super) fn connected(&self) -> BTreeMap<NodeId, u64> {
        let up = |((id, plane), slot): (&(NodeId, Plane), &Slot)| {
            (*plane == Plane::Report && !slot.live.is_empty()).then_some((*id, slot.generation))
        };
        self.lock().slots.iter().filter_map(up).collect()
    }

    pub(super) fn wakers(&self, peer: NodeId, plane: Plane) -> Wakers {
        self.lock().slots.entry((peer, plane)).or_default().wakers.clone()
    }

    /// Makes the diallers of `peer` try at once.
    pub(super) fn redial_now(&self, peer: NodeId) {
        let state = self.lock();
        for slot in Plane::BETWEEN_NODES.iter().filter_map(|plane| state.slots.get(&(peer, *plane))) {
            slot.wakers.poke.notify_one();
        }
    }

    /// Queues `report`, replacing an unsent one. Returns false if there is no connection.
    pub(super) fn queue_report(&self, peer: NodeId, report: Bytes) -> bool {
        let mut state = self.lock();
        let slot = state.slots.get_mut(&(peer, Plane::Report)).filter(|slot| !slot.live.is_empty());
        let Some(slot) = slot else { return false };
        if slot.report.replace(report).is_some() {
            self.counters.reports_dropped.add();
        }
        slot.wakers.report.notify_one();
        true
    }

    /// Queues another node's report, dropping the oldest if the queue is full.
    pub(super) fn queue_forwarded(&self, peer: NodeId, forwarded_report: Bytes) -> bool {
        let mut state = self.lock();
        let slot = state.slots.get_mut(&(peer, Plane::Report)).filter(|slot| !slot.live.is_empty());
        let Some(slot) = slot else { return false };
        slot.forwarded.push_back(forwarded_report);
        let excess = slot.forwarded.len().saturating_sub(FORWARDED_MAX);
        slot.forwarded.drain(..excess);
        slot.wakers.report.notify_one();
        true
    }

    /// Takes this node's queued report, or else the next forwarded one.
    pub(super) fn take_report(&self, peer: NodeId) -> Option<Bytes> {
        let mut state = self.lock();
        let slot = state.slots.get_mut(&(peer, Plane::Report))?;
        slot.report.take().or_else(|| slot.forwarded.pop_front())
    }

    /// Whether [`take_report`](Self::take_report) would return a report.
    pub(super) fn report_waits(&self, peer: NodeId) -> bool {
        let state = self.lock();
        let slot = state.slots.get(&(peer, Plane::Report));
        slot.is_some_and(|slot| slot.report.is_some() || !slot.forwarded.is_empty())
    }

    /// Replaces the addresses to try.
    pub(super) fn set_hints(&self, peer: NodeId, addresses: &[SocketAddr]) {
        let State { hints, slots, .. } = &mut *self.lock();
        if hints.len() >= HINTS_MAX {
            hints.retain(|known, _| slots.contains_key(&(*known, Plane::Report)));
        }
        hints.entry(peer).or_default().set_candidates(addresses);
    }

    /// The addresses to try, the best first.
    pub(super) fn candidates(&self, peer: NodeId, turn: usize) -> Vec<SocketAddr> {
        self.lock().hints.get(&peer).map(|hints| hints.in_order(turn)).unwrap_or_default()
    }

    /// A peer's recent addresses.
    pub(super) fn seen_at(&self, peer: NodeId) -> BTreeSet<IpAddr> {
        self.lock().hints.get(&peer).into_iter().flat_map(KnownAddresses::seen).collect()
    }

    /// The recent addresses of operators and of all peers except `but`, connected or not.
    pub(super) fn others_at(&self, but: &BTreeSet<NodeId>) -> BTreeSet<IpAddr> {
        let state = self.lock();
        let others = state.hints.iter().filter(|(id, _)| !but.contains(id));
        others.flat_map(|(_, hints)| hints.seen()).chain(state.operators.seen()).collect()
    }

    pub(super) fn operators_at(&self) -> BTreeSet<IpAddr> {
        self.lock().operators.seen().collect()
    }

    /// Whether a peer might be at this address.
    pub(super) fn may_be_a_peer(&self, ip: IpAddr) -> bool {
        self.lock().hints.values().any(|hints| hints.contains(ip))
    }

    /// Limits this key's concurrent calls across all its connections.
    pub(super) fn permits(&self, live: &Live) -> Arc<Semaphore> {
        let at_once = match live.who {
            Who::Node(_) => CALLS_AT_ONCE_MAX,
            Who::Operator => OPERATOR_CALLS_AT_ONCE_MAX,
        };
        let new = || Arc::new(Semaphore::new(usize::from(at_once)));
        self.lock().permits.entry(live.key).or_insert_with(new).clone()
    }

    /// The lock is held for map operations only, so a panic cannot leave anything half done.
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn admit_admin(&mut self, live: &Arc<Live>) -> Result<Admitted, Close> {
        if self.admin_connections.iter().filter(|other| other.key == live.key).count()
            >= OPERATOR_CONNECTIONS_MAX
        {
            return Err(Close::Crowded);
        }
        if live.who == Who::Operator {
            self.operators.see(live.connection.remote_address());
        }
        self.admin_connections.push(live.clone());
        Ok(Admitted::Alone)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disconnected_peer_keeps_its_addresses() {
        let links = Links::new(NodeId(1), Directory::new(BTreeMap::new()), &Profile::default());
        let at = |last: u8| SocketAddr::from(([192, 0, 2, last], 7832));
        for (peer, last) in [(2, 2), (3, 3)] {
            links.lock().hints.entry(NodeId(peer)).or_default().see(at(last));
        }
        assert_eq!(links.others_at(&[NodeId(3)].into()), [at(2).ip()].into());
    }
}
