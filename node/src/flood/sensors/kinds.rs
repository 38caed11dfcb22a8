//! The kinds of sensor, and the message for each when it is unavailable.

use std::fmt;

/// Keeps a [`Missing`] short enough for a report.
pub(super) const WHY_CHARS_MAX: usize = 120;

/// Where the BPF program is attached, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hook {
    /// A tcx link (Linux 6.6).
    Tcx,
    /// A clsact filter (Linux 5.8), which another program can flush.
    Clsact,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sensor {
    /// BPF at tc: `Sample::egress`.
    Egress,
    /// nft at netdev egress: `Sample::netdev_syn`.
    Netdev,
    /// The kernel's TCP counters: `Sample::kernel`.
    Kernel,
    /// The uplink's packet counters: `Sample::uplink`.
    Uplink,
}

impl Sensor {
    /// The consequence of losing this sensor, and the remedy.
    pub(super) const fn impact(self) -> &'static str {
        match self {
            Self::Egress => {
                "senders and destinations of SYNs are not seen; forged SYNs pass until the limit is on; \
                 needs BPF (Linux 5.8), CAP_BPF, Ethernet"
            }
            Self::Netdev => "SYNs that bypass tc are not seen; needs nftables and Linux 5.16",
            Self::Kernel => "SYNs of ordinary programs, and an inbound flood, are not seen",
            Self::Uplink => {
                "packets that bypass all hooks (AF_XDP) are not seen; check the node's uplink setting"
            }
        }
    }
}

impl Sensor {
    /// What this sensor misses even when it works.
    pub(super) const fn misses(self) -> &'static str {
        match self {
            Self::Egress => {
                "misses packets that bypass tc (PACKET_QDISC_BYPASS, AF_XDP); the netdev sensor and the \
                 uplink counters see them"
            }
            Self::Netdev => "misses the sender, AF_XDP, and SYNs behind VLAN tags written by a packet socket",
            Self::Kernel => "misses SYNs from raw and packet sockets",
            Self::Uplink => "misses packet contents",
        }
    }
}

impl fmt::Display for Sensor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Egress => "egress sensor (BPF)",
            Self::Netdev => "netdev sensor (nft)",
            Self::Kernel => "kernel TCP counters",
            Self::Uplink => "uplink counters",
        })
    }
}

/// An unavailable sensor. Displays as a message for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Missing {
    pub sensor: Sensor,
    pub why: String,
}

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "no {}: {}; {}", self.sensor, self.why, self.sensor.impact())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_missing_fits_the_report_with_its_reason() {
        for sensor in [Sensor::Egress, Sensor::Netdev, Sensor::Kernel, Sensor::Uplink] {
            let text = Missing { sensor, why: "x".repeat(WHY_CHARS_MAX) }.to_string();
            assert!(text.len() <= stead_proto::limits::TEXT_BYTES_MAX, "{} bytes: {text}", text.len());
            assert!(text.contains("not seen"), "{text}");
        }
    }
}
