//! The hosts of a lab.

use std::fmt;

const VISITOR_HOST: u8 = 200;
/// A host connected to the switch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LabHost {
    /// A node, counted from 0.
    Node(u8),
    /// The visitor: a client of the site, outside the mesh.
    Visitor,
}

impl fmt::Display for LabHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(node) => write!(f, "node {node}"),
            Self::Visitor => f.write_str("the visitor"),
        }
    }
}

impl LabHost {
    /// The host part of its initial addresses.
    pub(super) const fn host(self) -> u8 {
        match self {
            Self::Node(node) => 10_u8.saturating_add(node),
            Self::Visitor => VISITOR_HOST,
        }
    }

    /// The MAC address of its `eth0`: locally administered, ending in the host number.
    #[must_use]
    pub const fn mac(self) -> [u8; 6] {
        [0x02, b's', b't', b'e', 0, self.host()]
    }

    /// The index of its port in the switch's namespace.
    pub(crate) fn port(self) -> u32 {
        100 + u32::from(self.host())
    }
}
