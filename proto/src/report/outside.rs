//! What nodes can see of one another from outside, like any visitor: SSH host keys, and what an endpoint shows at its ports.
//!
//! The agent of a server says what it likes when its host is in strange hands; what the host shows to everybody is
//! harder to keep as it was. Looking is cheap, needs no right on the other host, and anybody can do it again.

use crate::id::{Name, NodeId};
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

/// An SSH host key, by the SHA-256 of its public half as SSH sends it (RFC 4253 §6.6): what `ssh-keygen -l` shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HostKey(pub [u8; 32]);

/// Why a text names no host key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no fingerprint of a host key: write it as `ssh-keygen -l` shows it, such as SHA256:…")]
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

/// What an SSH server shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ssh {
    /// That it has the private half of this key.
    Key(HostKey),
    /// Nothing, since nobody gets to it: the port is closed, or something drops what comes for it.
    Closed,
}

/// The last look at a server's SSH host key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Looked {
    /// How long ago, in seconds.
    pub s_ago: u32,
    /// Where a key was shown, if one was.
    pub at: Option<IpAddr>,
}

/// Something to look at once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Look {
    /// The SSH server of a node.
    Ssh {
        /// Whose.
        node: NodeId,
        /// Where it may be found. Strangers may answer at some of them.
        at: Vec<SocketAddr>,
        /// What it should show: the first that does counts; without one, the last that shows any.
        known: Option<HostKey>,
    },
    /// One port of an endpoint that its holder calls healthy.
    Front {
        /// Of which endpoint.
        endpoint: Name,
        /// Who holds it, under which epoch.
        holder: (NodeId, Epoch),
        /// Where visitors find it.
        at: SocketAddr,
        /// What is asked there.
        question: Question,
    },
    /// The same port of another server, at its own address: what is so everywhere is no holder's fault.
    Peer {
        /// Of which endpoint.
        endpoint: Name,
        /// Whose.
        node: NodeId,
        /// Where it is.
        at: SocketAddr,
        /// What is asked there.
        question: Question,
    },
}

/// What can be asked at a port without knowing the site.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Question {
    /// The page by which the site's own check judges.
    Page {
        /// Its path.
        path: String,
        /// The `Host` header; `localhost` when absent.
        host: Option<String>,
        /// The statuses that count as success.
        expect: StatusRange,
    },
    /// A certificate with which a browser would show the site of this name.
    Certificate {
        /// The name.
        name: String,
    },
    /// Whether anybody is there.
    Open,
}

/// What a look saw.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sight {
    /// The SSH server of a node.
    Ssh {
        /// Whose.
        node: NodeId,
        /// What it showed; nothing if that says nothing.
        shown: Option<Ssh>,
        /// Where, if it showed a key.
        at: Option<IpAddr>,
    },
    /// One port of an endpoint.
    Front {
        /// Of which endpoint.
        endpoint: Name,
        /// Which port.
        port: u16,
        /// Who held it when the look began.
        holder: (NodeId, Epoch),
        /// What came.
        shown: Front,
    },
    /// The same port of another server.
    Peer {
        /// Of which endpoint.
        endpoint: Name,
        /// Which port.
        port: u16,
        /// Whose.
        node: NodeId,
        /// What came.
        shown: Front,
    },
}

/// What a visitor meets at one port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Front {
    /// What he came for.
    AsExpected,
    /// Another page, or a certificate that his browser refuses: which.
    Other(String),
    /// The port is closed.
    Closed,
    /// No answer: the way there may be to blame.
    Nothing,
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString as _;

    /// Of `ssh-keygen -lf` for a key whose blob hashes to these bytes.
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
