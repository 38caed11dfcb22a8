//! Forwarders as JSON.

use serde::Serialize;

/// The forwarder of one server. Totals count from its start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Forwarder {
    /// Its server.
    pub node: String,
    /// Its UDP port.
    pub port: u16,
    /// Why it does not work.
    pub problem: Option<String>,
    /// The servers that it is connected to.
    pub connected: Vec<String>,
    /// The servers that it cannot reach, although their forwarders work.
    pub unreachable: Vec<String>,
    /// Open connections, from visitors and from other servers.
    pub open: u64,
    /// Visitors' connections that it forwarded.
    pub sent: u64,
    /// Forwarded connections that it delivered to the application.
    pub received: u64,
    /// Visitors' connections that no server accepted.
    pub failed: u64,
    /// Connections that a limit refused or ended.
    pub limited: u64,
    /// Bytes in both directions.
    pub bytes: u64,
}
