//! The site's TLS certificates in `status`.

use serde::Serialize;

/// One certificate on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Certificate {
    /// Its name in site.toml.
    pub name: String,
    /// The node's name.
    pub node: String,
    /// `pending`, `valid`, `missing`, `expiring`, `expired`, `not-loaded`, `new-names`, or `unknown` without a recent report.
    pub state: &'static str,
    /// The end of its lifetime.
    pub expires_unix_ms: Option<u64>,
    /// When the next order is due.
    pub renews_unix_ms: Option<u64>,
    /// Why the last order or reload failed.
    pub error: Option<String>,
    /// What needs attention, as a sentence that follows the node's name.
    pub problem: Option<String>,
}
