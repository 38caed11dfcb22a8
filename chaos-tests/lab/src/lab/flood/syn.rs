//! Builds SYN packets for the flooder and parses them for the victim.
//!
//! **Invariant.** Checksums are correct, so a listener would reply. Deliberately absent: IPv6
//! (`node/tests/sensors.rs` and `cargo lab sensors` show that the sensors treat both alike).

use std::net::{Ipv4Addr, SocketAddrV4};

use socket2::SockFilter;
use stead_deploy::lab::LabHost;

const ETHERTYPE_IP4: [u8; 2] = [0x08, 0x00];
const PROTOCOL_TCP: u8 = 6;
const FLAGS_SYN: u8 = 2;
/// Capture length: up to the end of the TCP header.
const TAKEN_BYTES: u32 = 64;

/// An IPv4 SYN. In legitimate traffic only TCP Fast Open has a payload.
pub(super) fn packet(from: SocketAddrV4, to: SocketAddrV4, sequence: u32, payload: &[u8]) -> Vec<u8> {
    let words = 5_u8;
    let mut tcp = [
        &from.port().to_be_bytes()[..],
        &to.port().to_be_bytes(),
        &sequence.to_be_bytes(),
        &[0; 4],
        &[words << 4, FLAGS_SYN, 0xff, 0xff],
        &[0; 4],
        payload,
    ]
    .concat();
    let length = u16::try_from(tcp.len()).expect("a payload fits a packet");
    let addresses = [from.ip().octets(), to.ip().octets()].concat();
    let sum = checksum(&[&addresses[..], &[0, PROTOCOL_TCP], &length.to_be_bytes(), &tcp].concat());
    put(&mut tcp, 16, sum);
    let whole = (length + 20).to_be_bytes();
    let mut header = [&[0x45, 0], &whole[..], &[0, 0, 0x40, 0, 64, PROTOCOL_TCP, 0, 0], &addresses].concat();
    let sum = checksum(&header);
    put(&mut header, 10, sum);
    [header, tcp].concat()
}

/// Wraps a packet in an Ethernet frame.
pub(super) fn frame(from: [u8; 6], to: [u8; 6], packet: &[u8]) -> Vec<u8> {
    [&to[..], &from, &ETHERTYPE_IP4, packet].concat()
}

/// The MAC address of a lab host. Its last byte equals that of the IP address.
pub(super) const fn mac_of(address: Ipv4Addr) -> [u8; 6] {
    let [_, _, _, host] = address.octets();
    let [a, b, c, d, e, _] = LabHost::Visitor.mac();
    [a, b, c, d, e, host]
}

/// The sum of RFC 1071 over whole words.
fn checksum(bytes: &[u8]) -> [u8; 2] {
    let words = bytes.chunks(2).map(|pair| match pair {
        [high, low] => u32::from(u16::from_be_bytes([*high, *low])),
        _ => 0,
    });
    let mut sum: u32 = words.sum();
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    let [_, _, high, low] = (!sum).to_be_bytes();
    [high, low]
}

fn put(bytes: &mut [u8], at: usize, value: [u8; 2]) {
    if let Some(place) = bytes.get_mut(at..at + 2) {
        place.copy_from_slice(&value);
    }
}

/// Accepts IPv4 SYNs without ACK to one of these ports (Linux, Documentation/networking/filter.rst).
pub(super) fn filter(ports: &[u16]) -> Vec<SockFilter> {
    let load = |size: u16, offset| SockFilter::new(0x20 | size, 0, 0, offset);
    let (half, byte) = (0x08_u16, 0x10_u16);
    // The last two instructions reject and accept. A header mismatch jumps to the first, a port match to the
    // second.
    let count = u8::try_from(ports.len()).expect("a victim has a few ports");
    let mut program = Vec::new();
    let mut unless = |size, offset, value: u32, rest: u8| {
        program.push(load(size, offset));
        program.push(SockFilter::new(0x15, 0, rest + count, value));
    };
    unless(half, 12, u32::from(u16::from_be_bytes(ETHERTYPE_IP4)), 5);
    unless(byte, 14 + 9, u32::from(PROTOCOL_TCP), 3);
    unless(byte, 14 + 20 + 13, u32::from(FLAGS_SYN), 1);
    program.push(load(half, 14 + 20 + 2));
    for (at, port) in (0_u8..).zip(ports) {
        program.push(SockFilter::new(0x15, count - at, 0, u32::from(*port)));
    }
    program.push(SockFilter::new(0x06, 0, 0, 0));
    program.push(SockFilter::new(0x06, 0, 0, TAKEN_BYTES));
    program
}

/// The source address and destination port of a frame that [`filter`] accepted.
pub(super) fn sender(frame: &[u8]) -> Option<(Ipv4Addr, u16)> {
    let from: [u8; 4] = *frame.get(26..)?.first_chunk()?;
    let port: [u8; 2] = *frame.get(36..)?.first_chunk()?;
    Some((from.into(), u16::from_be_bytes(port)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_packet_has_valid_checksums_and_its_sender_is_parsed() {
        let from = "10.83.0.11:4711".parse().expect("an address");
        let to = "10.83.0.13:7".parse().expect("an address");
        let packet = packet(from, to, 0xdead_beef, &[7; 10]);
        let (header, tcp) = packet.split_at(20);
        assert_eq!((checksum(header), usize::from(header[3])), ([0, 0], packet.len()));
        let pseudo = [&header[12..], &[0, 6, 0, 30], tcp].concat();
        assert_eq!(checksum(&pseudo), [0, 0]);
        let frame = frame(mac_of(*from.ip()), mac_of(*to.ip()), &packet);
        assert_eq!(sender(&frame), Some((*from.ip(), 7)));
        assert_eq!(mac_of("10.83.0.11".parse().expect("an address")), LabHost::Node(1).mac());
    }
}
