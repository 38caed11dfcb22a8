//! Planted bugs. Each breaks a guarantee that the agent relies on, to show that the simulation can detect it.

use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use stead_node::kernel::gate::GateError;
use stead_node::kernel::gate::PacketGate;
use stead_node::storage::{Key, Op, SimStore, Space, Store, StoreError, Tree};
use stead_proto::rules::Rule;
use stead_proto::time::{Instant, Span};

/// Only one in this many syncs is performed.
const SYNCS_LATE: u64 = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// Writes are acknowledged before they are synced.
    AckBeforeSync,
    /// A vote is never written.
    VoteNotKept,
    /// Leases use the wall clock.
    WallClockLease,
    /// A gate stays open for longer than the voters promised.
    GateTooLate,
    /// A gate stays open when the endpoint is released.
    GateNotShut,
    /// A snapshot is reported as durable but not written.
    SnapshotNotKept,
    /// A rule of the core is off.
    Without(Rule),
}

impl Flaw {
    /// Each bug with its name for `--flaw`.
    pub const ALL: [(Self, &str); 10] = [
        (Self::AckBeforeSync, "ack-before-sync"),
        (Self::VoteNotKept, "vote-not-kept"),
        (Self::WallClockLease, "wall-clock-lease"),
        (Self::GateTooLate, "gate-too-late"),
        (Self::GateNotShut, "gate-not-shut"),
        (Self::SnapshotNotKept, "snapshot-not-kept"),
        (Self::Without(Rule::RollbackCheck), "no-recall"),
        (Self::Without(Rule::Equivocation), "no-contradiction"),
        (Self::Without(Rule::TermJump), "no-leap-limit"),
        (Self::Without(Rule::Certificate), "no-certificate"),
    ];

    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|(_, known)| *known == name).map(|(flaw, _)| flaw)
    }
}

/// A store with a planted bug.
#[derive(Debug)]
pub(super) struct FlawedStore {
    store: SimStore,
    flaw: Flaw,
    syncs: AtomicU64,
    /// The snapshot that was acknowledged but not written.
    snapshot: Mutex<Option<(String, Vec<u8>)>>,
}

impl FlawedStore {
    pub(super) fn new(store: SimStore, flaw: Flaw) -> Self {
        Self { store, flaw, syncs: AtomicU64::new(0), snapshot: Mutex::default() }
    }

    fn keeps(&self, op: &Op) -> bool {
        let is_vote = matches!(op, Op::Put(Tree::Raft, key, _) if key == b"vote");
        !(is_vote && self.flaw == Flaw::VoteNotKept)
    }
}

impl Store for FlawedStore {
    fn get(&self, tree: Tree, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.store.get(tree, key)
    }

    fn range(
        &self,
        tree: Tree,
        from: &[u8],
        to: &[u8],
        bytes_max: usize,
    ) -> Result<Vec<(Key, Vec<u8>)>, StoreError> {
        self.store.range(tree, from, to, bytes_max)
    }

    fn last(&self, tree: Tree) -> Result<Option<(Key, Vec<u8>)>, StoreError> {
        self.store.last(tree)
    }

    fn write(&self, ops: &[Op]) -> Result<(), StoreError> {
        let kept: Vec<Op> = ops.iter().filter(|op| self.keeps(op)).cloned().collect();
        self.store.write(&kept)
    }

    fn sync(&self) -> Result<(), StoreError> {
        let is_due = self.syncs.fetch_add(1, Ordering::Relaxed).is_multiple_of(SYNCS_LATE);
        if self.flaw == Flaw::AckBeforeSync && !is_due { Ok(()) } else { self.store.sync() }
    }

    fn virtual_delay(&self) -> Option<Duration> {
        self.store.virtual_delay()
    }

    fn space(&self, bytes: u64) -> Space {
        self.store.space(bytes)
    }

    fn maintain(&self) {
        self.store.maintain();
    }

    fn put_snapshot(&self, name: &str, bytes: &[u8]) -> Result<(), StoreError> {
        if self.flaw == Flaw::SnapshotNotKept {
            let mut told = self.snapshot.lock().unwrap_or_else(PoisonError::into_inner);
            *told = Some((name.to_owned(), bytes.to_vec()));
            return Ok(());
        }
        self.store.put_snapshot(name, bytes)
    }

    fn snapshot(&self) -> Result<Option<(String, Vec<u8>)>, StoreError> {
        let told = self.snapshot.lock().unwrap_or_else(PoisonError::into_inner).clone();
        told.map_or_else(|| self.store.snapshot(), |told| Ok(Some(told)))
    }
}

/// A gate with a planted bug.
#[derive(Debug)]
pub(super) struct FlawedGate<G> {
    pub(super) gate: G,
    pub(super) flaw: Flaw,
}

impl<G: PacketGate> PacketGate for FlawedGate<G> {
    fn watch(&mut self, address: IpAddr) -> Result<(), GateError> {
        self.gate.watch(address)
    }

    fn bind(&mut self, address: IpAddr, ports: &[u16]) -> Result<(), GateError> {
        self.gate.bind(address, ports)
    }

    fn forget(&mut self, address: IpAddr) -> Result<(), GateError> {
        self.gate.forget(address)
    }

    fn set(&mut self, address: IpAddr, until: Instant) -> Result<(), GateError> {
        let late = if self.flaw == Flaw::GateTooLate { Span::from_ms(500) } else { Span::ZERO };
        self.gate.set(address, until.after(late))
    }

    fn close(&mut self, address: IpAddr) -> Result<(), GateError> {
        if self.flaw == Flaw::GateNotShut { Ok(()) } else { self.gate.close(address) }
    }

    fn watched(&self) -> Vec<IpAddr> {
        self.gate.watched()
    }

    fn slack(&self) -> Span {
        self.gate.slack()
    }
}
