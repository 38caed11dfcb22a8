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
    /// Links, devices and SQLite databases there, which are not copied.
    pub skipped: u32,
    /// Changes of the other nodes that it has yet to copy.
    pub waiting: u32,
    /// It has all changes of the other nodes but those of this last time. `null` until it has caught up with all.
    pub behind_ms: Option<u32>,
    /// What is wrong and what to do about it.
    pub problem: Option<String>,
}

word_enums! {
    /// What a section copies.
    pub enum FilesKind {
        Directory = "directory",
        Sqlite = "sqlite",
        Redis = "redis",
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
