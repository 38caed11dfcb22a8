//! A port that can be restricted, and the place of the server that decides about it.

use crate::id::PublicKey;
use crate::site::{Ports, Site};
use alloc::string::String;
use core::fmt;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Service {
    /// Each server may have another port for it.
    Ssh,
    Tcp(u16),
    Udp(u16),
}

/// The place of a server in the mesh.
#[derive(Clone, Copy, Debug)]
pub struct Position<'a> {
    pub site: &'a Site,
    /// `None` on a server without an agent.
    pub own: Option<PublicKey>,
    pub first: Option<PublicKey>,
    pub is_holder: bool,
}

impl Service {
    #[must_use]
    pub const fn ports(self, ssh_port: u16) -> Ports {
        match self {
            Self::Ssh => Ports::tcp(ssh_port),
            Self::Tcp(port) => Ports::tcp(port),
            Self::Udp(port) => Ports::udp(port),
        }
    }

    /// Whether visitors use it.
    #[must_use]
    pub fn is_of(self, site: &Site) -> bool {
        matches!(self, Self::Tcp(port) if site.public_ports().contains(&port))
    }

    /// Whether `[firewall]` opens it only for certain addresses. That is the operator's signed word on who may connect.
    #[must_use]
    pub fn has_named_sources(self, site: &Site) -> bool {
        let ports = self.ports(site.ssh_port());
        site.firewall.as_ref().is_some_and(|firewall| !firewall.is_open_to_all(ports))
    }

    /// As `[firewall]` writes it.
    #[must_use]
    pub fn word(self) -> String {
        match self {
            Self::Ssh => "ssh".into(),
            Self::Tcp(port) => alloc::format!("{port}"),
            Self::Udp(port) => alloc::format!("{port}/udp"),
        }
    }
}

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ssh => f.write_str("SSH"),
            Self::Tcp(_) | Self::Udp(_) => write!(f, "port {}", self.word()),
        }
    }
}
