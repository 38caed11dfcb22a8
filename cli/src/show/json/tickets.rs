//! What `stead invite` and `stead join` print.

use serde::Serialize;

/// `invite`: a ticket for one server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Invited {
    /// What the server will be called.
    pub name: String,
    /// What it is there for: `voter`, `witness` or `learner`.
    pub role: &'static str,
    /// Until when the ticket is good, in milliseconds since 1970.
    pub until_unix_ms: u64,
    /// The ticket. Whoever has it can use it, once.
    pub ticket: String,
}

/// `join`: this server belongs to the mesh.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Joined {
    /// What it is called.
    pub name: String,
    /// Its number.
    pub id: u64,
    /// What it is there for.
    pub role: String,
    /// Where the others find it.
    pub address: String,
    /// Where its key and its files are.
    pub directory: String,
}
