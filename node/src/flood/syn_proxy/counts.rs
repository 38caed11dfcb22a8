//! Parses the kernel's SYN proxy statistics and the listings of our table.
//!
//! **Invariant.** Unexpected text yields nothing, never a wrong number.

use std::{fs, net::SocketAddr};

/// Refers to the calling thread's network namespace.
const COUNTS: &str = "/proc/thread-self/net/stat/synproxy";

/// The proxy's totals since the network namespace was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// SYNs that it answered with a cookie.
    pub syns: u64,
    /// ACKs with a valid cookie.
    pub handshakes: u64,
    /// ACKs dropped for an invalid cookie.
    pub refused: u64,
}

/// `None` if the kernel has no SYN proxy.
#[must_use]
pub fn counts() -> Option<Counts> {
    let text = fs::read_to_string(COUNTS).ok()?;
    let mut counts = Counts::default();
    // One line per CPU, in hexadecimal: entries, SYNs, invalid cookies, valid cookies, …
    for line in text.lines().skip(1) {
        let mut words = line.split_ascii_whitespace().skip(1);
        let mut next = || u64::from_str_radix(words.next()?, 16).ok();
        counts.syns += next()?;
        counts.refused += next()?;
        counts.handshakes += next()?;
    }
    Some(counts)
}

/// The packets of a named counter in a listing.
pub(super) fn packets(listed: &str, counter: &str) -> Option<u64> {
    let (_, behind) = listed.split_once(&format!("counter {counter} {{"))?;
    behind.split_once("packets ")?.1.split_ascii_whitespace().next()?.parse().ok()
}

/// The elements `address . port` of a listed set.
pub(super) fn socket_addresses(text: &str) -> Vec<SocketAddr> {
    let Some((_, elements)) = text.split_once("elements = {") else { return Vec::new() };
    let elements = elements.split('}').next().unwrap_or_default();
    let parse = |element: &str| {
        let (address, port) = element.trim().split_once(" . ")?;
        Some(SocketAddr::new(address.parse().ok()?, port.trim().parse().ok()?))
    };
    elements.split(',').filter_map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listed_set_is_read_over_any_number_of_lines() {
        let text = "table inet stead_shield {\n\tset guarded4 {\n\t\ttype ipv4_addr . inet_service\n\t\telements = \
                    { 192.0.2.1 . 80,\n\t\t\t     192.0.2.1 . 443 }\n\t}\n}\n";
        assert_eq!(
            socket_addresses(text),
            ["192.0.2.1:80".parse().unwrap(), "192.0.2.1:443".parse().unwrap()]
        );
        assert_eq!(
            socket_addresses("elements = { 2001:db8::1 . 443 }"),
            ["[2001:db8::1]:443".parse().unwrap()]
        );
        assert_eq!(socket_addresses("table inet stead_shield { set guarded6 { } }"), []);
        assert_eq!(socket_addresses("elements = { nonsense, 1.2.3 . 4 }"), []);
    }

    #[test]
    fn a_counter_is_found_by_its_whole_name() {
        let text = "table inet stead_shield {\n\tcounter asked4 {\n\t\tpackets 7 bytes 420\n\t}\n\tcounter asked {\n\t\tpackets \
                    9 bytes 1\n\t}\n}\n";
        assert_eq!(
            [packets(text, "asked4"), packets(text, "asked"), packets(text, "ask")],
            [Some(7), Some(9), None]
        );
    }
}
