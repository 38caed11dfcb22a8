//! The site's directories in `status`.

use crate::json::word_enums;
use serde::Serialize;

/// One directory on one of the nodes that share it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Files {
    /// Its name in site.toml.
    pub name: String,
    pub kind: FilesKind,
    /// The node's name.
    pub node: String,
    pub state: FilesState,
    /// How many files the node has.
    pub count: u32,
    /// Their size.
    pub bytes: u64,
    /// Entries there that are not copied, or only in part.
    pub skipped: u32,
    /// The first three of those that site.toml does not acknowledge.
    pub omitted: Vec<Omitted>,
    /// Changes of the other nodes that it has yet to copy.
    pub waiting: u32,
    /// It has all changes of the other nodes but those of this last time at most, which includes what Redis has not saved.
    /// `null` until it has caught up with all.
    pub behind_ms: Option<u32>,
    /// What is wrong and what to do about it.
    pub problem: Option<String>,
}

/// An entry that is not copied, or only in part.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Omitted {
    /// Within the directory. A long one is cut.
    pub path: String,
    /// What is missing, in words.
    pub what: String,
}

word_enums! {
    /// What a section copies.
    pub enum FilesKind {
        Directory = "directory",
        Sqlite = "sqlite",
        Redis = "redis",
        Mirror = "mirror",
    }

    /// Whether a node has the files of the others.
    pub enum FilesState {
        Ok = "ok",
        Copying = "copying",
        Failing = "failing",
        /// There is no recent report.
        Unknown = "unknown",
    }
}
