//! Sees the statuses of the HTTP responses that this server sends in plain text, as an application does to its proxy.
//!
//! Open connections would show that visitors get answers, but not whether those are errors. So a packet socket takes each TCP segment
//! that begins with `HTTP`. What passes only TLS and Unix sockets is not seen.
//!
//! **Invariant.** The kernel cuts a segment off after its status, so no header or content reaches the agent. Nothing wakes the agent:
//! what the socket's buffer cannot hold is dropped, and the rest is a sample.

use std::io::{self, Read as _};

use socket2::{Domain, Protocol, SockFilter, Socket, Type};

/// As in `HTTP/1.1 200`.
const STATUS_BYTES: u8 = 12;
/// The longest headers of IP and TCP, and that.
const PACKET_BYTES_MAX: usize = 160;
const PACKETS_AT_ONCE_MAX: usize = 512;
const ALL_PROTOCOLS: u16 = 3;

#[derive(Debug)]
pub(crate) struct StatusTap(Socket);

impl StatusTap {
    /// Needs `CAP_NET_RAW`.
    pub(crate) fn open() -> io::Result<Self> {
        let protocol = Protocol::from(i32::from(ALL_PROTOCOLS.to_be()));
        let socket = Socket::new(Domain::PACKET, Type::DGRAM.nonblocking(), Some(protocol))?;
        socket.attach_filter(&filter())?;
        let tap = Self(socket);
        // These have arrived before the filter.
        tap.take_all();
        Ok(tap)
    }

    /// Those since the last call. It never blocks.
    pub(super) fn take_all(&self) -> Vec<u16> {
        let (mut statuses, mut packet) = (Vec::new(), [0; PACKET_BYTES_MAX]);
        for _ in 0..PACKETS_AT_ONCE_MAX {
            let Ok(length) = (&self.0).read(&mut packet) else { break };
            statuses.extend(packet.get(..length).and_then(status_at_end));
        }
        statuses
    }
}

fn status_at_end(packet: &[u8]) -> Option<u16> {
    let line = packet.get(packet.len().checked_sub(STATUS_BYTES.into())?..)?;
    let (_, status) = std::str::from_utf8(line).ok()?.strip_prefix("HTTP/1.")?.split_once(' ')?;
    status.parse().ok()
}

/// Classic BPF, with the numbers of `linux/filter.h`. A packet begins with its IP header, and a load beyond its end drops it.
fn filter() -> [SockFilter; 23] {
    const LOAD_WORD: u16 = 0x20;
    const LOAD_BYTE: u16 = 0x30;
    const LOAD_WORD_AFTER_X: u16 = 0x40;
    const LOAD_BYTE_AFTER_X: u16 = 0x50;
    const SET_X: u16 = 0x01;
    const SET_X_TO_IPV4_HEADER: u16 = 0xb1;
    const ADD: u16 = 0x04;
    const ADD_X: u16 = 0x0c;
    const AND: u16 = 0x54;
    const SHIFT_RIGHT: u16 = 0x74;
    const COPY_TO_X: u16 = 0x07;
    const COPY_FROM_X: u16 = 0x87;
    const SKIP: u16 = 0x05;
    const SKIP_UNLESS_EQUAL: u16 = 0x15;
    const KEEP_BYTES: u16 = 0x16;
    const DROP: u16 = 0x06;
    const ETHERTYPE: u32 = 0xffff_f000;
    const DIRECTION: u32 = ETHERTYPE + 4;
    const OUTGOING: u32 = 4;
    const TCP: u32 = 6;
    let step = |code, value| SockFilter::new(code, 0, 0, value);
    let unless = |value, skipped| SockFilter::new(SKIP_UNLESS_EQUAL, 0, skipped, value);
    [
        step(LOAD_WORD, DIRECTION),
        unless(OUTGOING, 20),
        step(LOAD_WORD, ETHERTYPE),
        // IPv4. X becomes the start of the TCP header.
        unless(0x0800, 4),
        step(LOAD_BYTE, 9),
        unless(TCP, 16),
        step(SET_X_TO_IPV4_HEADER, 0),
        step(SKIP, 4),
        // The same for IPv6.
        unless(0x86dd, 13),
        step(LOAD_BYTE, 6),
        unless(TCP, 11),
        step(SET_X, 40),
        // X becomes the start of the data.
        step(LOAD_BYTE_AFTER_X, 12),
        step(AND, 0xf0),
        step(SHIFT_RIGHT, 2),
        step(ADD_X, 0),
        step(COPY_TO_X, 0),
        step(LOAD_WORD_AFTER_X, 0),
        unless(u32::from_be_bytes(*b"HTTP"), 3),
        step(COPY_FROM_X, 0),
        step(ADD, STATUS_BYTES.into()),
        step(KEEP_BYTES, 0),
        step(DROP, 0),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write as _;
    use std::net::{TcpListener, TcpStream};

    const IN_NAMESPACE: &str = "STEAD_TEST_IN_NAMESPACE";

    /// A tap sees all traffic of its network.
    fn run_again_in_own_network() {
        let test = std::thread::current().name().unwrap().to_owned();
        let mut command = std::process::Command::new("unshare");
        command.args(["--net", "sh", "-ec", "ip link set lo up; exec \"$0\" --exact \"$1\""]);
        let output =
            command.arg(std::env::current_exe().unwrap()).arg(test).env(IN_NAMESPACE, "").output().unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(printed.contains("1 passed"), "{printed}");
    }

    #[stead_test_attribute::needs(root, "ip")]
    #[test]
    fn the_status_of_each_response_is_seen_once_and_nothing_else() {
        if std::env::var_os(IN_NAMESPACE).is_none() {
            return run_again_in_own_network();
        }
        let tap = StatusTap::open().unwrap();
        for (address, status) in [("127.0.0.1:0", 200), ("[::1]:0", 502)] {
            let listener = TcpListener::bind(address).unwrap();
            let mut proxy = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let (mut application, _) = listener.accept().unwrap();
            proxy.write_all(b"GET / HTTP/1.1 404").unwrap();
            application
                .write_all(format!("HTTP/1.1 {status} X\r\nSet-Cookie: secret\r\n\r\n").as_bytes())
                .unwrap();
            proxy.read_exact(&mut [0]).unwrap();
            assert_eq!(tap.take_all(), [status]);
        }
    }
}
