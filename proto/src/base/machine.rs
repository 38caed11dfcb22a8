//! What tells a machine from one that boots a copy of its disk.
//!
//! That is usually the MAC address of its uplink. But the kernel draws a new one at each boot for an uplink that has none of its own, as in
//! many containers. A server that counted as a copy after each reboot could not join while another voter is lost.

use crate::rules::Rule;
use alloc::string::ToString as _;
use core::net::IpAddr;
use sha2::{Digest as _, Sha256};

/// As long as a MAC address.
pub type Machine = [u8; 6];

#[derive(Clone, Copy, Debug)]
pub struct Interface {
    pub mac: [u8; 6],
    pub is_mac_random: bool,
    /// The source address of the default route.
    pub address: Option<IpAddr>,
}

impl Interface {
    #[must_use]
    pub fn machine(self) -> Machine {
        if let Some(address) = self.address
            && self.is_mac_random
            && Rule::SameMachine.holds()
        {
            return *Sha256::digest(address.to_string()).first_chunk().expect("a hash has 32 bytes");
        }
        self.mac
    }
}
