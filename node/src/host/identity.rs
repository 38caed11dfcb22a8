//! What tells this machine from one that boots a copy of its disk, if its MAC address does not.
//!
//! The kernel draws a new MAC address at each boot for an uplink that has none of its own, as in many containers. A server that counted as
//! a copy after each reboot could not join while another voter is lost.

use std::net::{IpAddr, UdpSocket};

use sha2::{Digest as _, Sha256};

use super::Root;

/// `NET_ADDR_RANDOM`, in `addr_assign_type`.
const RANDOM: &str = "1";
const ATTRIBUTE_BYTES_MAX: u64 = 64;
/// Each with an address for documentation, which only the default route leads to. Nothing is sent there.
const FAMILIES: [(&str, &str); 2] = [("0.0.0.0:0", "192.0.2.1:9"), ("[::]:0", "[2001:db8::1]:9")];

/// Six bytes of this machine's IP address, if the kernel has drawn `mac` at random.
pub(crate) fn in_place_of_random_mac(uplink: &str, mac: [u8; 6]) -> Option<[u8; 6]> {
    if !is_random(&Root::of_this_server(), uplink, mac) {
        return None;
    }
    Sha256::digest(source_address()?.to_string()).first_chunk().copied()
}

fn is_random(root: &Root, uplink: &str, mac: [u8; 6]) -> bool {
    let read =
        |attribute: &str| root.text(format!("/sys/class/net/{uplink}/{attribute}"), ATTRIBUTE_BYTES_MAX);
    // That directory may show another network namespace.
    let is_same_link = read("address").trim() == mac.map(|byte| format!("{byte:02x}")).join(":");
    is_same_link && read("addr_assign_type").trim() == RANDOM
}

fn source_address() -> Option<IpAddr> {
    FAMILIES.into_iter().find_map(|(any, far_away)| {
        let socket = UdpSocket::bind(any).ok()?;
        socket.connect(far_away).ok()?;
        Some(socket.local_addr().ok()?.ip())
    })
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
