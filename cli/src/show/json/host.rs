//! A server's firewall, system files and access checks, in `status`, `report` and `inspect`.

use super::{FirewallState, IntegrityState};
use serde::Serialize;

/// The security of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Host {
    /// The node's name.
    pub node: String,
    pub firewall: FirewallState,
    /// How many sources it bans for failed logins.
    pub banned: u32,
    /// Its system files.
    pub integrity: IntegrityState,
    /// How many of them differ from its baseline.
    pub changes: u32,
    /// The other nodes' SSH logins: `ok`, `refused`, `no-shell`, `wrong-key-accepted`, `off`, or `unknown`.
    pub login: &'static str,
    /// Its open TCP ports that the site does not name; `null` if they are unknown.
    pub open_ports: Option<Vec<u16>>,
    /// What is wrong and what to do about it.
    pub problems: Vec<String>,
}

/// A difference from a node's baseline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct FileChange {
    /// A path, `PATH key FINGERPRINT`, `account NAME`, `group NAME member NAME`, `module NAME` or `package NAME`.
    pub name: String,
    /// `added`, `changed`, `removed` or `differs-from-peer`.
    pub change: &'static str,
    /// Whether it may let somebody log in.
    pub grants_access: bool,
    /// By the node's clock; `null` if that is unknown.
    pub changed_unix_ms: Option<u64>,
    /// For a file, as `sha256sum` prints it; `null` if it is gone.
    pub sha256: Option<String>,
    /// The same in the baseline; `null` if it is not there.
    pub baseline_sha256: Option<String>,
}
