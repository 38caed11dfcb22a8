//! Recipients of notifications as JSON.

use serde::Serialize;

/// A recipient and its delivery state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Recipient {
    /// Its name in site.toml.
    pub name: String,
    /// The channel: `ntfy`, `slack`, `discord`, `telegram`, `json` or `mail`.
    pub by: &'static str,
    /// The destination without secrets: a host, the path of a file on each node, or mail addresses.
    pub to: String,
    /// `told` (all delivered), `waiting` (a notification is pending), or `failing`.
    pub state: &'static str,
    /// The number of incidents with undelivered notifications.
    pub waiting: usize,
    /// Why the leader's last attempt failed.
    pub failing: Option<String>,
    /// For how long attempts have failed.
    pub failing_ms: Option<u64>,
}
