//! The on-disk store: sled 0.34.7, with workarounds for durability.
//!
//! sled's `flush()` is not durable: it calls `sync_file_range`, which flushes neither the disk cache nor a
//! grown file's size. So each sync is `flush()` followed by `sync_data()` on a separate handle to its file.
//! sled never recovers from an I/O error, so unsynced writes are buffered here and replayed after sled is
//! reopened following a full disk.
//!
//! **Invariant.** [`Store::sync`] returns `Ok` only if all earlier writes are durable. A database that lacks
//! the identity stored at its creation counts as lost.

use super::layout::{self, Create, Owner};
use super::record::{self, Assembly, Damage};
use super::space::FreeSpace;
use super::{Key, Op, Space, Store, StoreError, Tree, is_out_of_space, lock, snapshot_file};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError, RwLock};
use std::time::Instant;
use stead_proto::id::ClusterId;

/// Bytes of sled's page cache.
const CACHE_BYTES: u64 = 1024 * 1024;
/// Bytes of sled's segments and of its write buffers. Items up to a quarter of it stay in the log.
const SEGMENT_BYTES: usize = 256 * 1024;
const IDENTITY_KEY: &[u8] = b"identity";

/// A store in a directory of its own.
pub struct SledStore {
    dir: PathBuf,
    free_space: FreeSpace,
    engine: RwLock<Engine>,
    pending: Mutex<Pending>,
    snapshots: Mutex<()>,
    _lock: File,
}

/// Writes that no sync has covered yet.
#[derive(Default)]
struct Pending {
    ops: Vec<Op>,
    engine_failed: bool,
}

enum Engine {
    Open {
        db: sled::Db,
        file: File,
    },
    /// Between closing a failed engine and opening it again.
    Closed,
}

enum EngineError {
    Full,
    Broken(String),
    Io(std::io::Error),
}

impl SledStore {
    /// Opens the store of `node`, creating it only if `create` allows.
    ///
    /// # Errors
    /// [`StoreError`] if the store is absent, foreign, in use or damaged, or the disk is full.
    pub fn open(dir: &Path, cluster: ClusterId, node: u64, create: Create) -> Result<Self, StoreError> {
        let owner = Owner { cluster, node };
        if !layout::is_present(dir)? {
            match create {
                Create::Never => return Err(StoreError::Absent { dir: dir.to_path_buf() }),
                Create::IfAbsent => layout::create(dir, owner, |dir| initialize(dir, owner))?,
            }
        }
        layout::verify(dir, owner)?;
        let lock = lock::take(&layout::layout_file(dir))?;
        require(&layout::snapshot_dir(dir))?;
        layout::remove_leftovers(dir)?;
        snapshot_file::remove_leftovers(&layout::snapshot_dir(dir))?;
        let free_space = FreeSpace::of(dir, layout::reserve_file(dir));
        if free_space.ensure().is_err() {
            tracing::warn!(dir = %dir.display(), "opening the store on a full disk");
        }
        let engine = match open_engine(dir) {
            Err(StoreError::Full { .. }) => {
                free_space.release_reserve();
                open_engine(dir)?
            }
            other => other?,
        };
        let store = Self {
            dir: dir.to_path_buf(),
            free_space,
            engine: RwLock::new(engine),
            pending: Mutex::default(),
            snapshots: Mutex::default(),
            _lock: lock,
        };
        store.check_identity(owner)?;
        store.free_space.restore_reserve();
        Ok(store)
    }

    fn check_identity(&self, owner: Owner) -> Result<(), StoreError> {
        if self.get(Tree::Store, IDENTITY_KEY)? == Some(identity(owner)) {
            Ok(())
        } else {
            Err(self.lost("it does not contain the identity that was stored at its creation".into()))
        }
    }

    fn lost(&self, why: String) -> StoreError {
        StoreError::Lost { file: layout::engine_dir(&self.dir).join("db"), why }
    }

    /// Runs `work` on the open engine. A panic inside sled counts as corruption.
    fn with_engine<T>(
        &self,
        work: impl FnOnce(&sled::Db) -> Result<T, EngineError>,
    ) -> Result<T, StoreError> {
        let engine = self.engine.read().unwrap_or_else(PoisonError::into_inner);
        let Engine::Open { db, .. } = &*engine else {
            return Err(StoreError::Full { dir: self.dir.clone() });
        };
        self.guard(|| work(db))
    }

    fn guard<T>(&self, work: impl FnOnce() -> Result<T, EngineError>) -> Result<T, StoreError> {
        let file = layout::engine_dir(&self.dir).join("db");
        match catch_unwind(AssertUnwindSafe(work)) {
            Ok(Ok(value)) => Ok(value),
            Ok(Err(EngineError::Full)) => Err(StoreError::Full { dir: self.dir.clone() }),
            Ok(Err(EngineError::Broken(why))) => Err(self.lost(why)),
            Ok(Err(EngineError::Io(source))) => Err(StoreError::io("use", &file, source)),
            Err(_) => Err(self.lost("the database panicked on its content".into())),
        }
    }

    /// Closes a failed engine, opens it again and repeats the writes that no sync covered.
    fn reopen(&self, pending: &mut Pending) -> Result<(), StoreError> {
        self.free_space.ensure()?;
        let mut engine = self.engine.write().unwrap_or_else(PoisonError::into_inner);
        *engine = Engine::Closed;
        let opened = match open_engine(&self.dir) {
            Err(StoreError::Full { .. }) => {
                self.free_space.release_reserve();
                open_engine(&self.dir)?
            }
            other => other?,
        };
        if let Engine::Open { db, .. } = &opened {
            self.guard(|| pending.ops.iter().try_for_each(|op| apply(db, op)))?;
        }
        *engine = opened;
        pending.engine_failed = false;
        tracing::info!(dir = %self.dir.display(), "reopened the store after the disk was full");
        Ok(())
    }

    fn flush(&self) -> Result<(), StoreError> {
        let engine = self.engine.read().unwrap_or_else(PoisonError::into_inner);
        let Engine::Open { db, file } = &*engine else {
            return Err(StoreError::Full { dir: self.dir.clone() });
        };
        self.guard(|| {
            db.flush()?;
            file.sync_data().map_err(EngineError::from)
        })
    }
}

impl Store for SledStore {
    fn get(&self, tree: Tree, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let head_place = record::place(tree, key, 0)?;
        self.with_engine(|db| {
            let Some(head) = db.get(&head_place)? else { return Ok(None) };
            let mut assembly = Assembly::begin(&head_place, &head)?;
            while assembly.wants_more() {
                let place = record::place(tree, key, assembly.next_part())
                    .map_err(|error| EngineError::Broken(error.to_string()))?;
                let Some(part) = db.get(&place)? else { break };
                assembly.add(&place, &part)?;
            }
            Ok(Some(assembly.finish()?.1))
        })
    }

    fn range(
        &self,
        tree: Tree,
        from: &[u8],
        to: &[u8],
        bytes_max: usize,
    ) -> Result<Vec<(Key, Vec<u8>)>, StoreError> {
        let (from, to) = (record::place(tree, from, 0)?, record::place(tree, to, 0)?);
        if from >= to {
            return Ok(Vec::new());
        }
        self.with_engine(|db| collect(db.range(from..to), bytes_max))
    }

    fn last(&self, tree: Tree) -> Result<Option<(Key, Vec<u8>)>, StoreError> {
        let (from, to) = record::bounds(tree);
        let key = self.with_engine(|db| {
            for item in db.range(from..to).rev() {
                let (place, _) = item?;
                let (key, part) = record::parse_place(&place).ok_or_else(unreadable_place)?;
                if part == 0 {
                    return Ok(Some(key.to_vec()));
                }
            }
            Ok(None)
        })?;
        let Some(key) = key else { return Ok(None) };
        Ok(self.get(tree, &key)?.map(|value| (key, value)))
    }

    fn write(&self, ops: &[Op]) -> Result<(), StoreError> {
        let mut pending = self.pending.lock().unwrap_or_else(PoisonError::into_inner);
        self.free_space.ensure()?;
        if pending.engine_failed {
            self.reopen(&mut pending)?;
        }
        pending.ops.extend_from_slice(ops);
        match self.with_engine(|db| ops.iter().try_for_each(|op| apply(db, op))) {
            // The writes are kept: the next sync opens the engine again and repeats them.
            Err(StoreError::Full { .. }) => {
                pending.engine_failed = true;
                Ok(())
            }
            other => other,
        }
    }

    fn sync(&self) -> Result<(), StoreError> {
        let mut pending = self.pending.lock().unwrap_or_else(PoisonError::into_inner);
        if !pending.engine_failed {
            match self.flush() {
                Err(StoreError::Full { .. }) => pending.engine_failed = true,
                other => {
                    other?;
                    pending.ops.clear();
                    return Ok(());
                }
            }
        }
        self.reopen(&mut pending)?;
        self.flush().inspect_err(|error| pending.engine_failed = error.is_full())?;
        pending.ops.clear();
        Ok(())
    }

    fn space(&self, bytes: u64) -> Space {
        self.free_space.space(bytes)
    }

    fn maintain(&self) {
        self.free_space.restore_reserve();
    }

    fn put_snapshot(&self, name: &str, bytes: &[u8]) -> Result<(), StoreError> {
        let _one_at_a_time = self.snapshots.lock().unwrap_or_else(PoisonError::into_inner);
        snapshot_file::put(&layout::snapshot_dir(&self.dir), name, bytes)
    }

    fn snapshot(&self) -> Result<Option<(String, Vec<u8>)>, StoreError> {
        let _one_at_a_time = self.snapshots.lock().unwrap_or_else(PoisonError::into_inner);
        snapshot_file::latest(&layout::snapshot_dir(&self.dir))
    }
}

impl From<sled::Error> for EngineError {
    fn from(error: sled::Error) -> Self {
        match error {
            sled::Error::Io(source) => source.into(),
            other @ (sled::Error::CollectionNotFound(_)
            | sled::Error::Unsupported(_)
            | sled::Error::ReportableBug(_)
            | sled::Error::Corruption { .. }) => Self::Broken(other.to_string()),
        }
    }
}

impl From<std::io::Error> for EngineError {
    fn from(source: std::io::Error) -> Self {
        if is_out_of_space(&source) { Self::Full } else { Self::Io(source) }
    }
}

impl From<Damage> for EngineError {
    fn from(damage: Damage) -> Self {
        Self::Broken(damage.to_string())
    }
}

fn unreadable_place() -> EngineError {
    EngineError::Broken("a key has an invalid format".into())
}

fn identity(owner: Owner) -> Vec<u8> {
    let mut bytes = owner.cluster.0.to_vec();
    bytes.extend(owner.node.to_le_bytes());
    bytes
}

/// Fills the directory of a new store: the engine with the identity in it, and the reserve.
fn initialize(dir: &Path, owner: Owner) -> Result<(), StoreError> {
    let engine = layout::engine_dir(dir);
    fs::create_dir(&engine).map_err(|error| StoreError::io("create the directory", &engine, error))?;
    let db = start(&engine)?;
    let put = || {
        apply(&db, &Op::Put(Tree::Store, IDENTITY_KEY.to_vec(), identity(owner)))?;
        db.flush().map_err(EngineError::from)?;
        File::open(engine.join("db")).and_then(|file| file.sync_all()).map_err(EngineError::from)
    };
    put().map_err(|trouble| trouble.into_error(&engine))?;
    drop(db);
    sync_tree(&engine)?;
    let free_space = FreeSpace::of(dir, layout::reserve_file(dir));
    free_space.build_reserve()
}

/// Syncs every file and directory of the engine.
fn sync_tree(dir: &Path) -> Result<(), StoreError> {
    let io = |source| StoreError::io("sync", dir, source);
    for entry in fs::read_dir(dir).map_err(io)? {
        let path = entry.map_err(io)?.path();
        if path.is_dir() {
            sync_tree(&path)?;
        } else {
            File::open(&path).and_then(|file| file.sync_all()).map_err(io)?;
        }
    }
    layout::sync_dir(dir)
}

fn require(path: &Path) -> Result<(), StoreError> {
    match fs::metadata(path) {
        Ok(_) => Ok(()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            Err(StoreError::Lost { file: path.to_path_buf(), why: "it is missing".into() })
        }
        Err(source) => Err(StoreError::io("access the file", path, source)),
    }
}

/// Opens an existing database. sled itself would silently create a missing one.
fn open_engine(dir: &Path) -> Result<Engine, StoreError> {
    let engine = layout::engine_dir(dir);
    let file_path = engine.join("db");
    require(&file_path)?;
    require(&engine.join("conf"))?;
    remove_unfinished_index(&engine)?;
    let db = start(&engine)?;
    let file = File::open(&file_path).map_err(|error| StoreError::io("open", &file_path, error))?;
    file.sync_all().map_err(|error| StoreError::io("sync", &file_path, error))?;
    layout::sync_dir(&engine)?;
    Ok(Engine::Open { db, file })
}

/// A half-written index keeps sled from opening; it writes a new one from its log.
fn remove_unfinished_index(engine: &Path) -> Result<(), StoreError> {
    let io = |source| StoreError::io("tidy", engine, source);
    for entry in fs::read_dir(engine).map_err(io)? {
        let path = entry.map_err(io)?.path();
        if path.extension().is_some_and(|extension| extension == "generating") {
            fs::remove_file(&path).map_err(io)?;
        }
    }
    Ok(())
}

fn start(engine: &Path) -> Result<sled::Db, StoreError> {
    let deadline = Instant::now() + lock::WAIT;
    loop {
        let config = sled::Config::new()
            .path(engine)
            .cache_capacity(CACHE_BYTES)
            .flush_every_ms(None)
            .segment_size(SEGMENT_BYTES);
        match catch_unwind(AssertUnwindSafe(|| config.open())) {
            Ok(Ok(db)) => return Ok(db),
            Ok(Err(error)) if error.to_string().contains("could not acquire lock") => {
                if Instant::now() >= deadline {
                    return Err(StoreError::InUse { file: engine.join("db") });
                }
                std::thread::sleep(lock::STEP);
            }
            Ok(Err(error)) => return Err(EngineError::from(error).into_error(engine)),
            Err(_) => {
                let why = "the database panicked while opening".into();
                return Err(StoreError::Lost { file: engine.join("db"), why });
            }
        }
    }
}

impl EngineError {
    fn into_error(self, engine: &Path) -> StoreError {
        let file = engine.join("db");
        match self {
            Self::Full => StoreError::Full { dir: engine.to_path_buf() },
            Self::Broken(why) => StoreError::Lost { file, why },
            Self::Io(source) => StoreError::io("open", &file, source),
        }
    }
}

fn apply(db: &sled::Db, op: &Op) -> Result<(), EngineError> {
    match op {
        Op::Put(tree, key, value) => {
            let parts =
                record::seal(*tree, key, value).map_err(|error| EngineError::Broken(error.to_string()))?;
            if parts.len() > 1 {
                remove(db, *tree, key)?;
            }
            for (place, sealed) in parts {
                db.insert(place, sealed)?;
            }
            Ok(())
        }
        Op::Remove(tree, key) => remove(db, *tree, key),
    }
}

fn remove(db: &sled::Db, tree: Tree, key: &[u8]) -> Result<(), EngineError> {
    let place = |part| record::place(tree, key, part).map_err(|error| EngineError::Broken(error.to_string()));
    db.remove(place(0)?)?;
    let rest: BTreeSet<_> =
        db.range(place(1)?..=place(u16::MAX)?).keys().collect::<Result<_, sled::Error>>()?;
    for place in rest {
        db.remove(place)?;
    }
    Ok(())
}

fn collect(items: sled::Iter, bytes_max: usize) -> Result<Vec<(Key, Vec<u8>)>, EngineError> {
    let mut records: Vec<(Key, Vec<u8>)> = Vec::new();
    let mut bytes = 0_usize;
    let mut open: Option<Assembly> = None;
    for item in items {
        let (place, sealed) = item?;
        let (key, part) = record::parse_place(&place).ok_or_else(unreadable_place)?;
        if part == 0 {
            if let Some(done) = open.take() {
                let record = done.finish()?;
                bytes = bytes.saturating_add(record.1.len());
                records.push(record);
            }
            if bytes >= bytes_max && !records.is_empty() {
                return Ok(records);
            }
            open = Some(Assembly::begin(&place, &sealed)?);
        } else if let Some(assembly) = open.as_mut().filter(|assembly| assembly.owns(key, part)) {
            assembly.add(&place, &sealed)?;
        }
    }
    if let Some(done) = open {
        records.push(done.finish()?);
    }
    Ok(records)
}
