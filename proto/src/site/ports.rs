//! Ranges of ports, and the ports that the site uses.

use super::Site;
use crate::features::firewall::spec::SSH_PORT_DEFAULT;
use alloc::collections::BTreeSet;
use core::fmt;
use serde::{Deserialize, Serialize};

/// Each range is the first and the last port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Ports {
    Tcp(u16, u16),
    Udp(u16, u16),
    Any,
}

impl Ports {
    #[must_use]
    pub const fn tcp(port: u16) -> Self {
        Self::Tcp(port, port)
    }

    #[must_use]
    pub const fn udp(port: u16) -> Self {
        Self::Udp(port, port)
    }

    /// The ports of an agent, and of its forwarder and relay.
    #[must_use]
    pub const fn of_mesh(agent: u16) -> Self {
        Self::Udp(agent, agent.saturating_add(2))
    }

    #[must_use]
    pub fn contains(self, other: Self) -> bool {
        match (self, other) {
            (Self::Any, _) => true,
            (Self::Tcp(first, last), Self::Tcp(from, to)) | (Self::Udp(first, last), Self::Udp(from, to)) => {
                first <= from && to <= last
            }
            (Self::Tcp(..) | Self::Udp(..), _) => false,
        }
    }
}

impl Site {
    /// The port that `ssh` means in a firewall rule.
    #[must_use]
    pub const fn ssh_port(&self) -> u16 {
        if self.watch.ssh_port == 0 { SSH_PORT_DEFAULT } else { self.watch.ssh_port }
    }

    /// The ports of all endpoints.
    #[must_use]
    pub fn public_ports(&self) -> BTreeSet<u16> {
        self.endpoints.values().flat_map(|spec| &spec.ports).copied().collect()
    }
}

impl fmt::Display for Ports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (first, last, protocol) = match *self {
            Self::Tcp(first, last) => (first, last, ""),
            Self::Udp(first, last) => (first, last, "/udp"),
            Self::Any => return f.write_str("any"),
        };
        if first == last { write!(f, "{first}{protocol}") } else { write!(f, "{first}-{last}{protocol}") }
    }
}
