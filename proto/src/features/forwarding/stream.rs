//! The start of a forwarded connection: its header, and the first bytes of the visitor.

use alloc::vec::Vec;
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// Two IPv6 addresses, each followed by its port, in network order. IPv4 addresses are mapped.
pub const HEADER_BYTES: usize = 36;

/// These stand for a visitor whose address cannot be shown. No host has them (RFC 7600, RFC 6666).
const UNKNOWN_V4: Ipv4Addr = Ipv4Addr::new(192, 0, 0, 8);
const UNKNOWN_V6: Ipv6Addr = Ipv6Addr::new(0x100, 0, 0, 0, 0, 0, 0, 8);

/// The signature of PROXY protocol version 2, and its command PROXY.
const PROXY_START: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x21";

/// The two ends of the visitor's own connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    pub visitor: SocketAddr,
    pub to: SocketAddr,
}

impl Header {
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let end = |at: SocketAddr| mapped(at.ip()).into_iter().chain(at.port().to_be_bytes());
        end(self.visitor).chain(end(self.to)).collect()
    }

    /// Any bytes are a header.
    #[must_use]
    pub fn decode(bytes: &[u8; HEADER_BYTES]) -> Self {
        let end = |half: Option<&[u8; HEADER_BYTES / 2]>| {
            let [address @ .., high, low] = *half.expect("a header has two halves");
            SocketAddr::new(Ipv6Addr::from(address).to_canonical(), u16::from_be_bytes([high, low]))
        };
        Self { visitor: end(bytes.first_chunk()), to: end(bytes.last_chunk()) }
    }

    /// The source address that an application at `at` sees. It is never one of the `local` addresses, because
    /// applications trust those.
    #[must_use]
    pub fn source_for(&self, at: IpAddr, local: &[IpAddr]) -> IpAddr {
        let visitor = self.visitor.ip();
        let is_special = match visitor {
            IpAddr::V4(address) => address.is_broadcast(),
            IpAddr::V6(address) => address.is_unicast_link_local(),
        };
        let is_local = visitor.is_loopback() || visitor.is_unspecified() || local.contains(&visitor);
        if !is_special && !is_local && !visitor.is_multicast() && visitor.is_ipv4() == at.is_ipv4() {
            visitor
        } else if at.is_ipv4() {
            UNKNOWN_V4.into()
        } else {
            UNKNOWN_V6.into()
        }
    }

    /// The header of PROXY protocol version 2.
    #[must_use]
    pub fn proxy_protocol(&self, local: &[IpAddr]) -> Vec<u8> {
        // The family with TCP, the length of the rest, and the unused bytes of a mapped address.
        let (family, length, unused) = if self.to.is_ipv4() { (0x11, 12, 12) } else { (0x21, 36, 0) };
        let mut bytes = [PROXY_START, &[family, 0, length]].concat();
        for address in [self.source_for(self.to.ip(), local), self.to.ip()] {
            bytes.extend(mapped(address).into_iter().skip(unused));
        }
        bytes.extend([self.visitor, self.to].into_iter().flat_map(|at| at.port().to_be_bytes()));
        bytes
    }
}

/// Whether it is harmless if these first bytes reach two applications: exactly one TLS handshake record, or
/// one HTTP request of a safe method. Only such bytes are sent before a server has accepted the connection.
#[must_use]
pub fn is_replayable(first: &[u8]) -> bool {
    if let [0x16, 3, _, high, low, record @ ..] = first {
        return record.len() == usize::from(u16::from_be_bytes([*high, *low]));
    }
    let head_end = first.windows(4).position(|bytes| bytes == b"\r\n\r\n").map(|at| at + 4);
    (first.starts_with(b"GET ") || first.starts_with(b"HEAD ")) && head_end == Some(first.len())
}

const fn mapped(address: IpAddr) -> [u8; 16] {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => address.octets(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(visitor: &str, to: &str) -> Header {
        Header { visitor: visitor.parse().unwrap(), to: to.parse().unwrap() }
    }

    proptest::proptest! {
        #[test]
        fn any_bytes_are_a_header_with_one_encoding(bytes: [u8; HEADER_BYTES]) {
            assert_eq!(Header::decode(&bytes).encode(), bytes);
        }
    }

    #[test]
    fn a_peer_cannot_make_a_visitor_look_local() {
        let local = ["192.0.2.1", "2001:db8::1"].map(|text| text.parse().unwrap());
        for claimed in
            ["127.0.0.9:1", "0.0.0.0:1", "192.0.2.1:1", "[::1]:1", "[::ffff:127.0.0.1]:1", "[2001:db8::1]:1"]
        {
            let header = Header::decode(&header(claimed, "192.0.2.2:80").encode().try_into().unwrap());
            assert_eq!(header.source_for(local[0], &local), UNKNOWN_V4, "{claimed}");
            assert_eq!(header.source_for(local[1], &local), UNKNOWN_V6, "{claimed}");
        }
    }

    #[test]
    fn the_proxy_header_has_both_ends_in_their_family() {
        let bytes = header("198.51.100.7:258", "192.0.2.2:80").proxy_protocol(&[]);
        assert_eq!(bytes[12..], [0x21, 0x11, 0, 12, 198, 51, 100, 7, 192, 0, 2, 2, 1, 2, 0, 80]);
        let bytes = header("[2001:db8::7]:258", "[2001:db8::2]:80").proxy_protocol(&[]);
        assert_eq!((bytes.len(), &bytes[13..16], bytes[31], bytes[47]), (52, &[0x21, 0, 36][..], 7, 2));
    }

    #[test]
    fn nothing_that_may_write_is_replayable() {
        assert!(is_replayable(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n") && is_replayable(&[0x16, 3, 1, 0, 1, 1]));
        for first in [
            &b"POST / HTTP/1.1\r\n\r\n"[..],
            b"GET / HTTP/1.1\r\n\r\nPOST /",
            b"GET /",
            b"",
            &[0x16, 3, 1, 0, 1, 1, 0x17],
        ] {
            assert!(!is_replayable(first), "{first:?}");
        }
    }
}
