//! What `stead notify` prints.

use serde::Serialize;

/// One who is told.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Recipient {
    /// What the site calls it.
    pub name: String,
    /// How: `ntfy`, `slack`, `discord`, `telegram`, `json` or `mail`.
    pub by: &'static str,
    /// Where to, without what is secret: a host, a file on each node, or addresses.
    pub to: String,
    /// `told`, `waiting` (a notice is due or under way), or `failing`.
    pub state: &'static str,
    /// Incidents of which something is still to be told.
    pub waiting: usize,
    /// Why the last attempt failed, as the node that leads says.
    pub failing: Option<String>,
    /// For how long attempts have failed.
    pub failing_ms: Option<u64>,
}
