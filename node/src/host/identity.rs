//! Reads what tells this machine from one that boots a copy of its disk. [`stead_proto::machine`] decides.

use stead_proto::machine::{Interface, Machine};

use super::Root;
use crate::base::route;

/// `NET_ADDR_RANDOM`, in `addr_assign_type`.
const RANDOM: &str = "1";
const ATTRIBUTE_BYTES_MAX: u64 = 64;

pub(crate) fn machine(uplink: &str, mac: [u8; 6]) -> Machine {
    let is_mac_random = is_random(&Root::of_this_server(), uplink, mac);
    Interface { mac, is_mac_random, address: route::default_sources().first().copied() }.machine()
}

fn is_random(root: &Root, uplink: &str, mac: [u8; 6]) -> bool {
    let read =
        |attribute: &str| root.text(format!("/sys/class/net/{uplink}/{attribute}"), ATTRIBUTE_BYTES_MAX);
    // That directory may show another network namespace.
    let is_same_link = read("address").trim() == mac.map(|byte| format!("{byte:02x}")).join(":");
    is_same_link && read("addr_assign_type").trim() == RANDOM
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn only_an_address_that_the_kernel_has_drawn_for_this_link_is_random() {
        let directory = tempfile::tempdir().unwrap();
        let (root, mac) = (Root(directory.path().into()), [2, 0, 0, 0, 0xab, 1]);
        assert!(!is_random(&root, "eth0", mac));
        let link = root.join("sys/class/net/eth0");
        fs::create_dir_all(&link).unwrap();
        for (address, kind, expected) in [
            ("02:00:00:00:ab:01\n", "1\n", true),
            ("02:00:00:00:ab:01\n", "0\n", false),
            ("02:00:00:00:ab:01\n", "3\n", false),
            ("02:00:00:00:ab:02\n", "1\n", false),
        ] {
            fs::write(link.join("address"), address).unwrap();
            fs::write(link.join("addr_assign_type"), kind).unwrap();
            assert_eq!(is_random(&root, "eth0", mac), expected, "{address} {kind}");
        }
    }
}
