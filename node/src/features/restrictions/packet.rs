//! The first packet of a connection, with a number by which it is recognised after any translation of addresses.

use std::net::IpAddr;

const TCP: u8 = 6;
const UDP: u8 = 17;
const SYN: u8 = 0x02;
const ACK: u8 = 0x10;
const HOPS: u8 = 64;
const IPV6_HEADER_BYTES: usize = 40;
/// Firewalls treat lower source ports in special ways.
const SOURCE_PORT_MIN: u16 = 32_768;
const SOURCE_PORTS: u32 = 28_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Tcp,
    Udp,
}

/// Both addresses are of one family.
#[derive(Clone, Copy, Debug)]
pub(super) struct Probe {
    pub(super) protocol: Protocol,
    pub(super) from: IpAddr,
    pub(super) to: IpAddr,
    pub(super) port: u16,
}

impl Probe {
    /// The number is the sequence number of a SYN, or the content of a datagram.
    pub(super) fn packet(self, number: u32) -> Vec<u8> {
        let source_port =
            SOURCE_PORT_MIN + u16::try_from(number % SOURCE_PORTS).expect("the remainder is small");
        let mut segment = [source_port.to_be_bytes(), self.port.to_be_bytes()].concat();
        let (protocol, checksum_at) = match self.protocol {
            Protocol::Tcp => {
                segment.extend(number.to_be_bytes());
                // No acknowledgement; six words of header; the window; the checksum; no urgent data.
                segment.extend([0, 0, 0, 0, 0x60, SYN, 0xfa, 0xf0, 0, 0, 0, 0]);
                // A segment size of 1,460. Some firewalls drop a SYN without one.
                segment.extend([2, 4, 0x05, 0xb4]);
                (TCP, 16)
            }
            Protocol::Udp => {
                // The length, and the checksum.
                segment.extend([0, 12, 0, 0]);
                segment.extend(number.to_be_bytes());
                (UDP, 6)
            }
        };
        let length = u8::try_from(segment.len()).expect("a header is short");
        let addresses = [octets(self.from), octets(self.to)].concat();
        let sum = checksum(&[&addresses[..], &[0, protocol, 0, length], &segment].concat());
        segment.splice(checksum_at..checksum_at + 2, sum);
        if self.to.is_ipv6() {
            return [&[0x60, 0, 0, 0, 0, length, protocol, HOPS], &addresses[..], &segment].concat();
        }
        let start = [0x45, 0, 0, 20 + length, 0, 0, 0x40, 0, HOPS, protocol];
        let sum = checksum(&[&start[..], &addresses].concat());
        [&start[..], &sum, &addresses, &segment].concat()
    }
}

/// The number of the probe that `packet` shows to have passed: it is that probe on its way to a container, or a listener's answer to it.
pub(super) fn passed_probe(packet: &[u8]) -> Option<u32> {
    let first = *packet.first()?;
    let (protocol, header_bytes) = if first >> 4 == 6 {
        (*packet.get(6)?, IPV6_HEADER_BYTES)
    } else {
        (*packet.get(9)?, usize::from(first & 0x0f) * 4)
    };
    let segment = packet.get(header_bytes..)?;
    let word_at = |start: usize| Some(u32::from_be_bytes(*segment.get(start..)?.first_chunk()?));
    if protocol == UDP {
        return word_at(8);
    }
    let flags = *segment.get(13).filter(|_| protocol == TCP)?;
    match (flags & SYN != 0, flags & ACK != 0) {
        (true, false) => word_at(4),
        (true, true) => word_at(8)?.checked_sub(1),
        (false, _) => None,
    }
}

fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().into(),
        IpAddr::V6(address) => address.octets().into(),
    }
}

/// That of RFC 1071, for an even number of bytes. It is never 0, which means "none" in UDP.
fn checksum(bytes: &[u8]) -> [u8; 2] {
    let sum: u32 = bytes.as_chunks().0.iter().map(|word| u32::from(u16::from_be_bytes(*word))).sum();
    let folded = u16::try_from(sum % 0xffff).expect("the remainder has 16 bits");
    (!folded).to_be_bytes()
}
