//! A disk in memory that can lose power: for simulations and tests.
//!
//! **Invariant.** [`SimDisk::crash`] keeps exactly the synced writes and a prefix of the others, and
//! invalidates all open handles.

use super::{Key, Op, Space, Store, StoreError, Tree};
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

type Content = BTreeMap<(Tree, Key), Vec<u8>>;

/// A disk image, like a provider's backup.
#[derive(Debug, Clone)]
pub struct Image(Content, Option<(String, Vec<u8>)>);

/// The disk; it outlives the process that uses it.
#[derive(Debug, Clone, Default)]
pub struct SimDisk(Arc<Mutex<DiskState>>);

#[derive(Debug, Default)]
struct DiskState {
    durable: Content,
    visible: Content,
    unsynced: Vec<Op>,
    snapshot: Option<(String, Vec<u8>)>,
    full: bool,
    withheld: bool,
    life: u64,
    syncs: u64,
    delay: Option<Duration>,
    /// A record that reads as corrupted until it is overwritten.
    corrupted: Option<(Tree, Key)>,
    /// Whether the disk was rolled back to an image.
    is_old: bool,
    is_rejoining: bool,
    /// Whether there is, or was, another disk with the same node.
    is_copied: bool,
}

/// One process's handle of a [`SimDisk`].
#[derive(Debug)]
pub struct SimStore {
    disk: SimDisk,
    life: u64,
}

impl SimDisk {
    fn state(&self) -> MutexGuard<'_, DiskState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A handle for the process that runs now.
    #[must_use]
    pub fn open(&self) -> SimStore {
        SimStore { disk: self.clone(), life: self.state().life }
    }

    /// Writes that no sync has covered yet.
    #[must_use]
    pub fn unsynced(&self) -> usize {
        self.state().unsynced.len()
    }

    /// How often the disk was synced.
    #[must_use]
    pub fn syncs(&self) -> u64 {
        self.state().syncs
    }

    /// Cuts the power: of the writes since the last sync, only the first `kept` reached the disk.
    pub fn crash(&self, kept: usize) {
        let mut state = self.state();
        let unsynced = std::mem::take(&mut state.unsynced);
        for op in unsynced.into_iter().take(kept) {
            apply(&mut state.durable, op);
        }
        state.visible = state.durable.clone();
        state.life += 1;
        state.withheld = false;
    }

    /// Switches to virtual time, where a sync takes `delay`: see [`Store::virtual_delay`].
    pub fn set_delay(&self, delay: Duration) {
        self.state().delay = Some(delay);
    }

    /// From now on the disk only pretends to sync, so that a later crash can fall between any two writes.
    pub fn withhold_syncs(&self) {
        self.state().withheld = true;
    }

    /// Silently corrupts the record selected by `number`, if there is any.
    pub fn corrupt_record(&self, number: usize) {
        let mut state = self.state();
        let records = state.durable.len().max(1);
        state.corrupted = state.durable.keys().nth(number % records).cloned();
    }

    /// Marks the node as rejoining: from its next start it skips what it has forgotten.
    pub fn rejoin(&self) {
        self.state().is_rejoining = true;
    }

    /// Whether the node rejoined automatically and may still lack data.
    #[must_use]
    pub fn is_rejoining(&self) -> bool {
        let state = self.state();
        state.is_old && state.is_rejoining
    }

    /// Marks the node as caught up.
    pub fn complete(&self) {
        let mut state = self.state();
        (state.is_old, state.is_rejoining) = (false, false);
    }

    /// Whether a record is corrupted or the disk is outdated.
    #[must_use]
    pub fn is_corrupt_or_outdated(&self) -> bool {
        let state = self.state();
        state.corrupted.is_some() || state.is_old
    }

    #[must_use]
    pub fn image(&self) -> Image {
        let state = self.state();
        Image(state.durable.clone(), state.snapshot.clone())
    }

    /// Whether the disk was ever cloned. The clone may have made it outdated.
    #[must_use]
    pub fn is_copied(&self) -> bool {
        self.state().is_copied
    }

    /// An independent disk with the same content.
    #[must_use]
    pub fn copy(&self) -> Self {
        let copy = Self::default();
        copy.restore(self.image());
        self.state().is_copied = true;
        copy.state().is_old = false;
        copy.state().delay = self.state().delay;
        copy
    }

    /// Marks the disk as outdated because the node continued on another one.
    pub fn mark_outdated(&self) {
        let mut state = self.state();
        (state.is_old, state.is_rejoining) = (true, false);
    }

    /// Rolls the disk back to `image`. The disk must not be in use.
    pub fn restore(&self, image: Image) {
        let mut state = self.state();
        (state.durable, state.snapshot) = (image.0, image.1);
        state.visible = state.durable.clone();
        state.unsynced.clear();
        (state.is_old, state.is_rejoining) = (true, false);
    }

    pub fn set_full(&self, space: Space) {
        self.state().full = space == Space::Full;
    }
}

impl DiskState {
    /// Fails like a checksum mismatch if the record is corrupted.
    fn check_intact(&self, tree: Tree, key: &[u8]) -> Result<(), StoreError> {
        if self.corrupted.as_ref().is_some_and(|(of, corrupted)| (*of, corrupted.as_slice()) == (tree, key)) {
            return Err(StoreError::Lost { file: PathBuf::from("simulated"), why: "a bit flipped".into() });
        }
        Ok(())
    }
}

fn apply(content: &mut Content, op: Op) {
    match op {
        Op::Put(tree, key, value) => drop(content.insert((tree, key), value)),
        Op::Remove(tree, key) => drop(content.remove(&(tree, key))),
    }
}

impl SimStore {
    fn state(&self) -> Result<MutexGuard<'_, DiskState>, StoreError> {
        let state = self.disk.state();
        if state.life == self.life {
            return Ok(state);
        }
        let source = io::Error::other("the power was cut");
        Err(StoreError::Io { what: "use", path: PathBuf::from("simulated"), source })
    }

    fn writable(&self) -> Result<MutexGuard<'_, DiskState>, StoreError> {
        let state = self.state()?;
        if state.full { Err(StoreError::Full { dir: PathBuf::from("simulated") }) } else { Ok(state) }
    }
}

impl Store for SimStore {
    fn get(&self, tree: Tree, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let state = self.state()?;
        state.check_intact(tree, key)?;
        Ok(state.visible.get(&(tree, key.to_vec())).cloned())
    }

    fn range(
        &self,
        tree: Tree,
        from: &[u8],
        to: &[u8],
        bytes_max: usize,
    ) -> Result<Vec<(Key, Vec<u8>)>, StoreError> {
        if from >= to {
            return Ok(Vec::new());
        }
        let state = self.state()?;
        let mut records: Vec<(Key, Vec<u8>)> = Vec::new();
        let mut bytes = 0_usize;
        for ((_, key), value) in state.visible.range((tree, from.to_vec())..(tree, to.to_vec())) {
            if bytes >= bytes_max && !records.is_empty() {
                break;
            }
            state.check_intact(tree, key)?;
            bytes = bytes.saturating_add(value.len());
            records.push((key.clone(), value.clone()));
        }
        Ok(records)
    }

    fn last(&self, tree: Tree) -> Result<Option<(Key, Vec<u8>)>, StoreError> {
        let state = self.state()?;
        let mut records = state.visible.iter().rev().filter(|((of, _), _)| *of == tree);
        let Some(((_, key), value)) = records.next() else { return Ok(None) };
        state.check_intact(tree, key)?;
        Ok(Some((key.clone(), value.clone())))
    }

    fn write(&self, ops: &[Op]) -> Result<(), StoreError> {
        let mut state = self.writable()?;
        for op in ops {
            let (Op::Put(tree, key, _) | Op::Remove(tree, key)) = op;
            if state.check_intact(*tree, key).is_err() {
                state.corrupted = None;
            }
            state.unsynced.push(op.clone());
            apply(&mut state.visible, op.clone());
        }
        Ok(())
    }

    fn sync(&self) -> Result<(), StoreError> {
        let mut state = self.writable()?;
        if state.withheld {
            return Ok(());
        }
        let unsynced = std::mem::take(&mut state.unsynced);
        for op in unsynced {
            apply(&mut state.durable, op);
        }
        state.syncs += 1;
        Ok(())
    }

    fn virtual_delay(&self) -> Option<Duration> {
        self.disk.state().delay
    }

    fn space(&self, _bytes: u64) -> Space {
        if self.disk.state().full { Space::Full } else { Space::Ok }
    }

    fn maintain(&self) {}

    fn put_snapshot(&self, name: &str, bytes: &[u8]) -> Result<(), StoreError> {
        let mut state = self.writable()?;
        if state.snapshot.as_ref().is_none_or(|(there, _)| there.as_str() <= name) {
            state.snapshot = Some((name.to_owned(), bytes.to_vec()));
        }
        Ok(())
    }

    fn snapshot(&self) -> Result<Option<(String, Vec<u8>)>, StoreError> {
        Ok(self.state()?.snapshot.clone())
    }
}
