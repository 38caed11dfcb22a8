//! Access checks: the servers log in to each other over SSH, and connect to ports that the site does not name.

pub(crate) mod checks;
pub(crate) mod planner;
mod state;

use crate::id::{NodeId, PublicKey};
use crate::report::outside::HostKey;
pub use crate::report::outside::ssh_key;
use alloc::{collections::BTreeMap, format, string::String, vec::Vec};
use base64ct::{Base64, Encoding as _};
use core::net::{IpAddr, SocketAddr};
use serde::{Deserialize, Serialize};

/// What the one command of a login prints.
pub const LOGIN_ANSWER: &str = "stead-login-ok";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LoginResult {
    Works,
    KeyRefused,
    /// The key was not refused, but the command did not answer.
    NoShell,
    WrongKeyAccepted,
}

/// What a node reports about its own ports, and about its checks of the others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessSeen {
    /// Its public TCP ports that the site does not name, with their programs. `None` if they are unknown.
    pub listening: Option<Vec<(u16, String)>>,
    /// To which of those ports of a peer it could connect. No entry before the first check.
    pub open: BTreeMap<NodeId, Vec<u16>>,
    pub logins: BTreeMap<NodeId, LoginResult>,
}

/// What the other servers together say about one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessVerdict {
    /// `None` while there are too few results.
    pub login: Option<LoginResult>,
    /// The open ports that the site does not name, with their programs. `None` while there are too few results.
    pub open: Option<Vec<(u16, String)>>,
}

impl LoginResult {
    /// These words are in the JSON output, so they never change.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Works => "ok",
            Self::KeyRefused => "refused",
            Self::NoShell => "no-shell",
            Self::WrongKeyAccepted => "wrong-key-accepted",
        }
    }
}

/// The line of `authorized_keys`, without a comment, that lets a node's key print [`LOGIN_ANSWER`] and do nothing else.
#[must_use]
pub fn authorized_key(key: &PublicKey) -> String {
    let mut digits = [0; 68];
    let text = Base64::encode(&ssh_key(key), &mut digits).expect("51 bytes are 68 digits");
    format!("{} ssh-ed25519 {text}", authorized_key_options())
}

/// How each [`authorized_key`] begins.
#[must_use]
pub fn authorized_key_options() -> String {
    format!("restrict,command=\"echo {LOGIN_ANSWER}\"")
}

/// An access check to run once: see [`crate::features::access`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AccessCheck {
    /// Offers a random key, then this node's own, at the first address that shows `host_key`.
    Login { node: NodeId, at: Vec<SocketAddr>, host_key: HostKey, user: String },
    /// Connects to each port at each address.
    Ports { node: NodeId, at: Vec<IpAddr>, ports: Vec<u16> },
}

/// The result of an [`AccessCheck`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AccessResult {
    /// `None` if the check did not get as far as this node's key.
    Login {
        node: NodeId,
        result: Option<LoginResult>,
    },
    Ports {
        node: NodeId,
        open: Vec<u16>,
    },
}
