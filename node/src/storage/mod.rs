//! Durable storage: ordered key-value trees and one snapshot, behind a narrow trait.
//!
//! [`SledStore`] uses a disk; [`SimStore`] loses unsynced writes in a simulated crash. Other modules see only
//! [`Store`], so the engine can be replaced.
//!
//! **Invariant.** A crash preserves all writes before the last [`Store::sync`], and a prefix of the later
//! ones. Reading a corrupted value is an error. A store never silently starts empty.
//!
//! Deliberately absent: transactions (the order of writes is enough for a log), and any knowledge of Raft.

mod layout;
mod lock;
mod record;
mod simulated;
mod sled_store;
mod snapshot_file;
mod space;

pub use layout::Create;
pub use simulated::{Image, SimDisk, SimStore};
pub use sled_store::SledStore;

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use stead_proto::codec::{CodecError, versions::VERSION};

/// A key of a tree, at most [`KEY_BYTES_MAX`] long.
pub type Key = Vec<u8>;

pub const KEY_BYTES_MAX: usize = 64;

/// A family of keys. Keys of equal length are ordered by their bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tree {
    /// Log entries under their big-endian index.
    Log,
    /// The vote, and the purged and committed positions.
    Raft,
    /// The agent's local metadata, such as its incarnation.
    Meta,
    /// The store's own metadata.
    Store,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Op {
    Put(Tree, Key, Vec<u8>),
    /// Removes a key, if it is there.
    Remove(Tree, Key),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Space {
    Ok,
    /// Too little space for new writes; those in progress still fit.
    Full,
}

#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// No store here, and none may be created.
    #[error(
        "{dir}: no store found. If this node has never run, start it once with --create. Otherwise its \
         data is lost, and it must not vote under its old ID again"
    )]
    Absent { dir: PathBuf },
    /// The store of another node or another mesh.
    #[error(
        "{file}: this store belongs to {found}, not to {expected}. If this node has its own directory, \
         set `data` in agent.toml to it"
    )]
    Foreign { file: PathBuf, found: String, expected: String },
    #[error(
        "{file}: written by a newer version (format {format}, this build supports {known}). Upgrade \
         stead on this machine, unless you want to downgrade permanently"
    )]
    Newer {
        file: PathBuf,
        format: u32,
        /// The newest format that this build reads.
        known: u32,
    },
    /// The store is damaged, so the node must not continue under its identity.
    #[error("{file}: the store is lost: {why}")]
    Lost { file: PathBuf, why: String },
    #[error("{file}: in use by another process. Stop the other agent first")]
    InUse { file: PathBuf },
    /// Nothing was written, and the call can be retried.
    #[error("{dir}: the disk is full. Free some space; the agent then continues automatically")]
    Full { dir: PathBuf },
    #[error("{what} has {bytes} bytes, but the limit is {bytes_max}")]
    TooLong { what: &'static str, bytes: usize, bytes_max: usize },
    #[error(
        "{path}: cannot {what}: {source}. Check the disk and the permissions, then start the agent again"
    )]
    Io { what: &'static str, path: PathBuf, source: io::Error },
}

impl StoreError {
    /// Wraps an I/O error. Lack of space becomes [`StoreError::Full`].
    pub(crate) fn io(what: &'static str, path: &Path, source: io::Error) -> Self {
        if is_out_of_space(&source) {
            Self::Full { dir: path.to_path_buf() }
        } else {
            Self::Io { what, path: path.to_path_buf(), source }
        }
    }

    /// The error for data under `name` that is damaged or from a later version.
    pub(crate) fn unreadable(name: &str, error: &CodecError) -> Self {
        if let CodecError::Version(format) = error
            && *format > VERSION
        {
            return Self::Newer { file: name.into(), format: (*format).into(), known: VERSION.into() };
        }
        Self::Lost { file: name.into(), why: error.to_string() }
    }

    /// Whether the node cannot continue under its identity, unless its real directory is found elsewhere.
    #[must_use]
    pub const fn is_end_of_identity(&self) -> bool {
        match self {
            Self::Absent { .. } | Self::Foreign { .. } | Self::Newer { .. } | Self::Lost { .. } => true,
            Self::InUse { .. } | Self::Full { .. } | Self::TooLong { .. } | Self::Io { .. } => false,
        }
    }

    /// Whether the call may succeed once space is freed.
    #[must_use]
    pub const fn is_full(&self) -> bool {
        matches!(self, Self::Full { .. })
    }
}

pub(crate) fn is_out_of_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// A node's durable state. All calls may block on the disk.
pub trait Store: Send + Sync + 'static {
    /// The value of a key.
    ///
    /// # Errors
    /// [`StoreError::Lost`] if the value is damaged.
    fn get(&self, tree: Tree, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError>;

    /// The entries in `from..to`, in order, until the values total `bytes_max`. Returns at least one entry if
    /// any exists. Both bounds must have the same length.
    ///
    /// # Errors
    /// [`StoreError::Lost`] if a value is damaged.
    fn range(
        &self,
        tree: Tree,
        from: &[u8],
        to: &[u8],
        bytes_max: usize,
    ) -> Result<Vec<(Key, Vec<u8>)>, StoreError>;

    /// The greatest key (of a tree whose keys are equally long) and its value.
    ///
    /// # Errors
    /// [`StoreError::Lost`] if the value is damaged.
    fn last(&self, tree: Tree) -> Result<Option<(Key, Vec<u8>)>, StoreError>;

    /// Applies writes. They are visible at once, and durable after the next [`Store::sync`].
    ///
    /// # Errors
    /// [`StoreError::Full`] before anything was written.
    fn write(&self, ops: &[Op]) -> Result<(), StoreError>;

    /// Makes all writes so far durable.
    ///
    /// # Errors
    /// [`StoreError::Full`] if the writes are not durable yet; retry later.
    fn sync(&self) -> Result<(), StoreError>;

    /// For a simulated disk, the virtual time that the caller must wait for the next sync. `None` for a real
    /// disk, whose calls block the thread.
    fn virtual_delay(&self) -> Option<Duration> {
        None
    }

    /// Whether `bytes` more would fit.
    fn space(&self, bytes: u64) -> Space;

    /// Maintains the reserve file, restoring it when there is space again.
    fn maintain(&self);

    /// Stores a snapshot under a new name, durably, and then removes the ones before it. Names sort by age;
    /// a snapshot that is older than the one there is dropped.
    ///
    /// # Errors
    /// [`StoreError::Full`] with nothing changed.
    fn put_snapshot(&self, name: &str, bytes: &[u8]) -> Result<(), StoreError>;

    /// The latest snapshot and its name.
    ///
    /// # Errors
    /// [`StoreError::Lost`] if it is damaged.
    fn snapshot(&self) -> Result<Option<(String, Vec<u8>)>, StoreError>;
}
