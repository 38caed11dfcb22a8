//! Directories that several servers keep equal: which of two versions of a file stays, and what a server reports.
//!
//! Each file has a version vector (Parker et al., "Detection of Mutual Inconsistency in Distributed Systems", 1983).
//! So no server is special, and nothing has to happen at a takeover or when a server returns.
//!
//! **Invariant.** A version replaces only those that its author had. If two servers have changed a file
//! independently, both contents stay, and a change wins over a deletion.

pub mod brake;
mod entry;
pub mod handover;
pub mod history;
pub mod mirror;
pub(crate) mod observed;
pub mod outlook;
mod path;
pub(crate) mod planner;
pub mod scripts;
pub mod spec;
pub mod sqlite;
pub mod standstill;
mod state;
pub mod undo;
pub mod unsaved;

pub use entry::{Content, Entry, Merge};
pub use path::{FilePath, RESERVED, directories_above};

use crate::codec::versions::{MeshVersion, is_default};
use crate::id::NodeId;
use alloc::{collections::BTreeMap, string::String, vec::Vec};
use brake::FilesAnswer;
use outlook::Growth;
use serde::{Deserialize, Serialize};
use standstill::Standstill;

/// The first version whose servers send empty directories, and only the changed chunks of a file.
pub const DIFFERENCES_SINCE: MeshVersion = MeshVersion(18);
/// The next ones show when these are acknowledged.
pub const OMITTED_LISTED_MAX: usize = 3;

/// An entry that is not copied, or only in part.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Omitted {
    /// Within the directory. A long one is cut.
    pub path: String,
    /// Such as "a link".
    pub what: String,
}

/// One directory or SQLite database on one server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilesSeen {
    pub files: u32,
    pub bytes: u64,
    /// The entries that are not copied, or only in part.
    pub skipped: u32,
    /// Changes of other servers that it knows of, and has yet to copy.
    pub waiting: u32,
    /// For each peer that it has ever caught up with: the changes of so many last milliseconds may be missing here.
    /// If the peer is lost, they may be counted up to the last contact.
    pub behind_ms: BTreeMap<NodeId, u32>,
    /// What is wrong and what to do. It completes a sentence that begins with the server's name.
    pub problem: Option<String>,
    /// Whether it holds a change that looks like a mistake, so that visitors should not get its files.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_held: bool,
    /// The index of the last request that it has carried out, and the result.
    #[serde(default, skip_serializing_if = "is_default")]
    pub answer: Option<(u64, FilesAnswer)>,
    /// The first of the skipped entries that the site does not acknowledge.
    #[serde(default, skip_serializing_if = "is_default")]
    pub omitted: Vec<Omitted>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub standstill: Option<Standstill>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub growth: Growth,
    /// On a holder whose Redis saves here without a log.
    #[serde(default, skip_serializing_if = "is_default")]
    pub unsaved: Option<unsaved::Unsaved>,
    /// What it has last set aside, when and where, until somebody deletes that. It completes a sentence, like `problem`, and is none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub set_aside: Option<String>,
}

impl FilesSeen {
    /// Whether a database is not copied at all, so that its data may be of any age.
    #[must_use]
    pub const fn has_no_copy(&self) -> bool {
        self.files == 0 && self.problem.is_some()
    }

    /// Whether it has caught up with each of its peers, of so many servers in all.
    #[must_use]
    pub fn has_all(&self, servers: usize) -> bool {
        self.behind_ms.len() + 1 >= servers
    }
}
