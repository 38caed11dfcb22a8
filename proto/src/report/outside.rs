//! External checks, which nodes run on each other like any visitor: SSH host keys, and the responses on an
//! endpoint's ports.
//!
//! The agent of a compromised server can report anything, but it is harder to keep the server's public
//! behaviour unchanged. These checks are cheap, need no access to the other host, and can be repeated by any
//! node.

use crate::id::{Name, NodeId, PublicKey};
use crate::plan::Epoch;
use crate::service::StatusRange;
pub use crate::site::Watch;
use alloc::{string::String, vec::Vec};
use base64ct::{Base64Unpadded, Encoding as _};
use core::{
    fmt,
    net::{IpAddr, SocketAddr},
    str::FromStr,
};
use serde::{Deserialize, Serialize};

/// The fingerprint of an SSH host key, as `ssh-keygen -l` prints it: the SHA-256 of the public key in wire
/// format (RFC 4253 §6.6).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HostKey(pub [u8; 32]);

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid host key fingerprint: write it as `ssh-keygen -l` shows it, such as SHA256:…")]
pub struct HostKeyError;

impl fmt::Display for HostKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut digits = [0; 43];
        let text = Base64Unpadded::encode(&self.0, &mut digits).map_err(|_| fmt::Error)?;
        write!(f, "SHA256:{text}")
    }
}

impl FromStr for HostKey {
    type Err = HostKeyError;

    fn from_str(text: &str) -> Result<Self, HostKeyError> {
        let digits = text.strip_prefix("SHA256:").ok_or(HostKeyError)?;
        let mut key = [0; 32];
        let decoded = Base64Unpadded::decode(digits, &mut key).map_err(|_| HostKeyError)?;
        if decoded.len() == 32 { Ok(Self(key)) } else { Err(HostKeyError) }
    }
}

/// The result of an SSH check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ssh {
    /// The server proved that it has the private key.
    Key(HostKey),
    /// The port is closed or filtered.
    Closed,
}

/// The last check of a server's SSH host key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostKeyCheck {
    pub s_ago: u32,
    /// The address that presented a key, if any.
    pub at: Option<IpAddr>,
}

/// An external check to run once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExternalCheck {
    /// The SSH server of a node.
    Ssh {
        node: NodeId,
        /// The addresses to try. Unknown hosts may answer at some of them.
        at: Vec<SocketAddr>,
        /// The expected key. The first address that presents it counts; otherwise the last that presents any
        /// key.
        known: Option<HostKey>,
    },
    /// One public port of an endpoint that its holder reports as healthy.
    Front {
        endpoint: Name,
        holder: (NodeId, Epoch),
        /// The address that visitors use.
        at: SocketAddr,
        question: Question,
    },
    /// The same port at another server's own address: a fault on every server is not blamed on the holder.
    Peer { endpoint: Name, node: NodeId, at: SocketAddr, question: Question },
}

/// A request that needs no knowledge of the site's content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Question {
    /// The page that the site's health check uses.
    Page {
        path: String,
        /// The `Host` header; `localhost` when absent.
        host: Option<String>,
        /// The statuses that count as success.
        expect: StatusRange,
    },
    /// A TLS certificate that browsers accept for this name.
    Certificate { name: String },
    /// Whether the port accepts connections.
    Open,
}

/// The result of an external check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExternalCheckResult {
    /// The SSH server of a node.
    Ssh {
        node: NodeId,
        /// `None` if the check was inconclusive.
        shown: Option<Ssh>,
        /// The address that presented a key, if any.
        at: Option<IpAddr>,
    },
    /// One port of an endpoint.
    Front {
        endpoint: Name,
        port: u16,
        /// The holder when the check began.
        holder: (NodeId, Epoch),
        shown: Front,
    },
    /// The same port of another server.
    Peer { endpoint: Name, port: u16, node: NodeId, shown: Front },
}

/// The response that a visitor gets on one port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Front {
    AsExpected,
    /// A wrong page, or a certificate that browsers refuse, with details.
    Other(String),
    Closed,
    /// No answer, which may be a network fault.
    Nothing,
}

// The paths of earlier releases.
#[doc(hidden)]
pub use crate::features::access::{AccessCheck, AccessResult};

/// A key in the wire format of SSH (RFC 8709 §4).
#[must_use]
pub fn ssh_key(key: &PublicKey) -> Vec<u8> {
    [b"\0\0\0\x0bssh-ed25519\0\0\0\x20", &key.0[..]].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString as _;

    /// The expected text is the output of `ssh-keygen -lf` for a key with this hash.
    #[test]
    fn a_fingerprint_is_written_as_ssh_keygen_does_and_read_back() {
        let key = HostKey(core::array::from_fn(|i| u8::try_from(i).unwrap()));
        let text = key.to_string();
        assert_eq!(text, "SHA256:AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8");
        assert_eq!(text.parse(), Ok(key));
        for wrong in ["", "SHA256:", "MD5:00", &text[..49], &format!("{text}="), &format!("{text}AAAA")] {
            assert_eq!(wrong.parse::<HostKey>(), Err(HostKeyError), "{wrong}");
        }
    }

    use alloc::format;
}
