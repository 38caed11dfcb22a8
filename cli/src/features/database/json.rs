//! The site's databases in `status`.

use serde::Serialize;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Database {
    /// Its name in site.toml.
    pub name: String,
    /// The port on 127.0.0.1 that leads to the primary.
    pub port: u16,
    /// `protected` if a copy could take over, `unprotected`, `down`, or `pending` until it is adopted.
    pub state: &'static str,
    /// The name of its node.
    pub primary: Option<String>,
    /// The primary and the copies.
    pub servers: Vec<DatabaseServer>,
    /// What is wrong and what to do about it.
    pub problems: Vec<String>,
}

/// One database on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DatabaseServer {
    /// The node's name.
    pub node: String,
    /// `primary`, `switching`, `following`, `waiting`, `rewinding`, `copying`, `down`, or `unknown` without a recent report.
    pub state: &'static str,
    /// Whether it is a copy with every acknowledged commit.
    pub synchronous: bool,
    /// While it is `copying`.
    pub copied_percent: Option<u8>,
    /// How much of the log a copy lacked in its last report, next to the primary's last.
    pub behind_bytes: Option<u64>,
    /// The same for MariaDB, which counts commits instead.
    pub behind_commits: Option<u64>,
}
