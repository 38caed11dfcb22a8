//! Recipients of notifications as JSON.

use crate::json::word_enums;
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
    pub state: RecipientState,
    /// The number of incidents with undelivered notifications.
    pub waiting: usize,
    /// Why the leader's last attempt failed.
    pub failing: Option<String>,
    /// For how long attempts have failed.
    pub failing_ms: Option<u64>,
}

word_enums! {
    /// Whether a recipient gets its notifications.
    pub enum RecipientState {
        /// All are delivered.
        Told = "told",
        /// A notification is pending.
        Waiting = "waiting",
        Failing = "failing",
    }
}
