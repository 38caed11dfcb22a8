//! Lists and resets the kernel's TCP sockets over netlink (`sock_diag(7)`), one port at a time.
//!
//! **Invariant.** Every wait has a deadline. A dump with more than [`SOCKETS_MAX`] sockets is an error, never
//! a truncated list.

use libc::NETLINK_SOCK_DIAG;
use rtnetlink::sys::{Socket, SocketAddr as NetlinkAddr};
use rustix::{
    buffer::spare_capacity,
    net::{RecvFlags, recv},
};
use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    os::fd::AsFd as _,
    time::{Duration, Instant},
};

/// The limit per port.
pub(crate) const SOCKETS_MAX: usize = 1 << 18;
/// Replies are immediate; this only bounds the wait for a lost one.
const ANSWER_WAIT: Duration = Duration::from_millis(500);
const DUMP_WAIT: Duration = Duration::from_secs(2);
const ANSWER_BYTES_MAX: usize = 64 * 1024;
/// One socket without its attributes, or an error with the request.
const ENTRY_BYTES_MAX: usize = 512;

/// Numbers of `linux/netlink.h`, `linux/sock_diag.h`, `linux/inet_diag.h` and `net/tcp_states.h`.
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const SOCK_DESTROY: u16 = 21;
const NLM_F_REQUEST: u16 = 0x1;
const NLM_F_REQUEST_ACK: u16 = 0x5;
const NLM_F_REQUEST_DUMP: u16 = 0x301;
const DUMP: (u16, u16) = (SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST_DUMP);
const ANY_COOKIE: [u8; 8] = [0xff; 8];
const ANYWHERE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);
const NLM_F_DUMP_INTR: u16 = 0x10;
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const HEADER_BYTES: usize = 16;
const MESSAGE_BYTES: usize = 72;
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const IPPROTO_TCP: u8 = 6;
const WANT_INFO: u8 = 1 << 1;
const INET_DIAG_INFO: u16 = 2;
const TIME_WAIT: u32 = 1 << 6;
const ESTABLISHED: u32 = 1 << 1;
const CLOSE_WAIT: u32 = 1 << 8;
const CLOSE: u32 = 1 << 7;
const LISTEN: u32 = 1 << 10;
const BOUND_INACTIVE: u32 = 1 << 13;
const ALL: u32 = (1 << 14) - 1;
/// Bits of `tcpi_options`.
const OPTION_TIMESTAMPS: u8 = 1;
const OPTION_SACK: u8 = 2;
const OPTION_WSCALE: u8 = 4;

/// Why the sockets could not be listed.
#[derive(Debug, thiserror::Error)]
pub enum DiagError {
    /// No socket, or no answer.
    #[error("cannot list TCP sockets ({0}); this needs inet_diag (modprobe tcp_diag)")]
    Kernel(#[from] io::Error),
    /// The list kept changing, or did not end in time.
    #[error("listing TCP sockets did not finish in {}s; try again when there is less load", DUMP_WAIT.as_secs())]
    Slow,
    #[error("port {0} has more than {SOCKETS_MAX} connections")]
    Many(u16),
}

/// One connection, seen from here.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Flow {
    /// The visitor.
    pub remote: SocketAddr,
    /// The address and port that it came to.
    pub local: SocketAddr,
}

/// What a connection's own socket offered in its SYN-ACK.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Offered {
    pub(crate) timestamps: bool,
    pub(crate) sack: bool,
    /// The shift of our window; `None` if the visitor did not want any.
    pub(crate) wscale: Option<u8>,
}

/// When a connection last carried data; `None` if it never has. The resolution is up to 10 ms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Exchange {
    pub(crate) received_ms_ago: Option<u32>,
    pub(crate) sent_ms_ago: Option<u32>,
}

/// One socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    family: u8,
    cookie: [u8; 8],
    pub(crate) flow: Flow,
    /// For a listener: the length and limit of its accept queue.
    pub(crate) queue: (u32, u32),
    pub(crate) offered: Option<Offered>,
    pub(crate) exchange: Option<Exchange>,
    /// What a descriptor of this socket links to in `/proc/PID/fd`.
    pub(crate) inode: u32,
    pub(crate) user: u32,
}

/// An open socket to the kernel, in the network namespace of the thread that opened it.
#[derive(Debug)]
pub(crate) struct Diag {
    socket: Socket,
    sequence: u32,
}

impl Diag {
    pub(crate) fn open() -> Result<Self, DiagError> {
        let socket = Socket::new(NETLINK_SOCK_DIAG)?;
        socket.bind_auto()?;
        socket.connect(&NetlinkAddr::new(0, 0))?;
        let wait = rustix::net::sockopt::Timeout::Recv;
        rustix::net::sockopt::set_socket_timeout(socket.as_fd(), wait, Some(ANSWER_WAIT))
            .map_err(io::Error::from)?;
        Ok(Self { socket, sequence: 0 })
    }

    /// The listeners of a port.
    pub(crate) fn listeners(&mut self, port: u16) -> Result<Vec<Entry>, DiagError> {
        self.both_families(port, LISTEN, 0)
    }

    /// The connections of a port, also half-open and half-closed ones, without those in `TIME_WAIT`.
    pub(crate) fn connections(&mut self, port: u16) -> Result<Vec<Entry>, DiagError> {
        let states = ALL & !(LISTEN | CLOSE | TIME_WAIT | BOUND_INACTIVE);
        self.both_families(port, states, WANT_INFO)
    }

    /// The connections that the listener for `at` has not closed, whether it has accepted them or not. Only its own address family
    /// is listed, because the kernel reads its whole table for each.
    pub(crate) fn open_connections(&mut self, at: SocketAddr) -> Result<Vec<Entry>, DiagError> {
        let mut found = Vec::new();
        if let Some(listener) = self.find_listener(at)? {
            self.dump(listener.family, at.port(), ESTABLISHED | CLOSE_WAIT, WANT_INFO, &mut found)?;
        }
        Ok(found)
    }

    /// The length and limit of the accept queue of the listener that the kernel would choose for `at`, if
    /// any.
    pub(crate) fn listener(&mut self, at: SocketAddr) -> Result<Option<(u32, u32)>, DiagError> {
        Ok(self.find_listener(at)?.map(|listener| listener.queue))
    }

    fn find_listener(&mut self, at: SocketAddr) -> Result<Option<Entry>, DiagError> {
        self.ask((SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST), (Flow { local: at, remote: ANYWHERE }, ANY_COOKIE))
    }

    /// Ends a connection with a reset. One that has ended is no error.
    pub(crate) fn reset(&mut self, connection: &Entry) -> Result<(), DiagError> {
        self.ask((SOCK_DESTROY, NLM_F_REQUEST_ACK), (connection.flow, connection.cookie)).map(drop)
    }

    /// About one socket.
    fn ask(&mut self, kind: (u16, u16), socket: SocketId) -> Result<Option<Entry>, DiagError> {
        self.sequence = self.sequence.wrapping_add(1);
        let family = if socket.0.local.is_ipv4() { AF_INET } else { AF_INET6 };
        self.socket.send(&request(self.sequence, kind, family, socket, LISTEN, 0), 0)?;
        let mut answer = Vec::with_capacity(ENTRY_BYTES_MAX);
        loop {
            answer.clear();
            recv(&self.socket, spare_capacity(&mut answer), RecvFlags::empty()).map_err(io::Error::from)?;
            let mut messages = Messages(&answer);
            let Some(message) = messages.find(|message| number(message, 8) == Some(self.sequence)) else {
                continue;
            };
            if half(message, 4) != Some(NLMSG_ERROR) {
                return Ok(entry(message));
            }
            let error = refusal(message);
            let is_gone =
                matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::StaleNetworkFileHandle);
            return if is_gone || error.raw_os_error() == Some(0) { Ok(None) } else { Err(error.into()) };
        }
    }

    fn both_families(&mut self, port: u16, states: u32, extensions: u8) -> Result<Vec<Entry>, DiagError> {
        let mut found = Vec::new();
        for family in [AF_INET, AF_INET6] {
            self.dump(family, port, states, extensions, &mut found)?;
        }
        Ok(found)
    }

    /// Appends the sockets of one address family.
    fn dump(
        &mut self,
        family: u8,
        port: u16,
        states: u32,
        extensions: u8,
        found: &mut Vec<Entry>,
    ) -> Result<(), DiagError> {
        self.sequence = self.sequence.wrapping_add(1);
        self.socket.send(&request(self.sequence, DUMP, family, all_of(port), states, extensions), 0)?;
        let end = Instant::now() + DUMP_WAIT;
        let mut answer = Vec::with_capacity(ANSWER_BYTES_MAX);
        loop {
            if Instant::now() > end {
                return Err(DiagError::Slow);
            }
            answer.clear();
            recv(&self.socket, spare_capacity(&mut answer), RecvFlags::empty()).map_err(io::Error::from)?;
            for message in Messages(&answer) {
                // Skip late replies to an earlier dump.
                if number(message, 8) != Some(self.sequence) {
                    continue;
                }
                if half(message, 6).unwrap_or(0) & NLM_F_DUMP_INTR != 0 {
                    return Err(DiagError::Slow);
                }
                match half(message, 4) {
                    Some(NLMSG_DONE) => return Ok(()),
                    Some(NLMSG_ERROR) => return Err(refusal(message).into()),
                    _ => found.extend(entry(message)),
                }
                if found.len() > SOCKETS_MAX {
                    // Later requests skip the rest of this dump by its sequence number.
                    return Err(DiagError::Many(port));
                }
            }
        }
    }
}

/// What a request asks for, with the socket's cookie. Without that, the kernel would take the listener for a connection that has ended.
type SocketId = (Flow, [u8; 8]);

const fn all_of(port: u16) -> SocketId {
    (Flow { local: SocketAddr::new(ANYWHERE.ip(), port), remote: ANYWHERE }, ANY_COOKIE)
}

/// `struct inet_diag_req_v2`.
fn request(
    sequence: u32,
    (kind, flags): (u16, u16),
    family: u8,
    (Flow { local, remote }, cookie): SocketId,
    states: u32,
    extensions: u8,
) -> Vec<u8> {
    const ANY_INTERFACE: [u8; 4] = [0; 4];
    let address = |at: SocketAddr| match at.ip() {
        IpAddr::V4(ip) => [&ip.octets()[..], &[0; 12]].concat(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let body = [
        &[family, IPPROTO_TCP, extensions, 0][..],
        &states.to_ne_bytes(),
        &local.port().to_be_bytes(),
        &remote.port().to_be_bytes(),
        &address(local),
        &address(remote),
        &ANY_INTERFACE,
        &cookie,
    ]
    .concat();
    let length = u32::try_from(HEADER_BYTES + body.len()).expect("a request has 72 bytes");
    [
        &length.to_ne_bytes()[..],
        &kind.to_ne_bytes(),
        &flags.to_ne_bytes(),
        &sequence.to_ne_bytes(),
        &[0; 4],
        &body,
    ]
    .concat()
}

/// The error of an `NLMSG_ERROR`.
fn refusal(message: &[u8]) -> io::Error {
    let code = number(message, HEADER_BYTES).map_or(0, u32::cast_signed);
    io::Error::from_raw_os_error(code.saturating_neg())
}

/// The netlink messages of one datagram.
struct Messages<'a>(&'a [u8]);

impl<'a> Iterator for Messages<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(number(self.0, 0)?).ok()?;
        let message = self.0.get(..length).filter(|message| message.len() >= HEADER_BYTES)?;
        self.0 = self.0.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some(message)
    }
}

/// `struct inet_diag_msg`, and the attributes behind it.
fn entry(message: &[u8]) -> Option<Entry> {
    let body = message.get(HEADER_BYTES..)?;
    let (fixed, attributes) = body.split_at_checked(MESSAGE_BYTES)?;
    let family = *fixed.first()?;
    let port = |at: usize| fixed.get(at..)?.first_chunk().map(|bytes| u16::from_be_bytes(*bytes));
    let address = |at: usize| address(family, fixed.get(at..)?);
    let flow = Flow {
        local: SocketAddr::new(address(8)?, port(4)?),
        remote: SocketAddr::new(address(24)?, port(6)?),
    };
    let queue = (number(fixed, 56)?, number(fixed, 60)?);
    let info = find(attributes, INET_DIAG_INFO);
    let (offered, exchange) = (info.and_then(offered), info.and_then(exchange));
    Some(Entry {
        family,
        cookie: *fixed.get(44..)?.first_chunk()?,
        flow,
        queue,
        offered,
        exchange,
        inode: number(fixed, 68)?,
        user: number(fixed, 64)?,
    })
}

/// An address in the form in which its packets carry it.
fn address(family: u8, bytes: &[u8]) -> Option<IpAddr> {
    if family == AF_INET {
        return Some(Ipv4Addr::from(*bytes.first_chunk::<4>()?).into());
    }
    Some(IpAddr::V6(Ipv6Addr::from(*bytes.first_chunk::<16>()?)).to_canonical())
}

/// The options in `struct tcp_info`. `None` until the handshake is complete.
fn offered(info: &[u8]) -> Option<Offered> {
    const SYN_SENT: u8 = 2;
    const SYN_RECV: u8 = 3;
    let (state, options, scales) = (*info.first()?, *info.get(5)?, *info.get(6)?);
    if state == SYN_SENT || state == SYN_RECV {
        return None;
    }
    // Two bit fields of four bits: theirs, then ours.
    let ours = if cfg!(target_endian = "little") { scales >> 4 } else { scales & 0xf };
    Some(Offered {
        timestamps: options & OPTION_TIMESTAMPS != 0,
        sack: options & OPTION_SACK != 0,
        wscale: (options & OPTION_WSCALE != 0).then_some(ours),
    })
}

/// From `struct tcp_info`: the times of the last data, and the numbers of segments with data.
fn exchange(info: &[u8]) -> Option<Exchange> {
    let ago =
        |time: usize, segments: usize| Some((number(info, segments)? > 0).then_some(number(info, time)?));
    Some(Exchange { received_ms_ago: ago(52, 152)?, sent_ms_ago: ago(44, 156)? })
}

/// The value of the first attribute of a kind.
fn find(mut attributes: &[u8], wanted: u16) -> Option<&[u8]> {
    loop {
        let length = usize::from(half(attributes, 0)?);
        if half(attributes, 2)? == wanted {
            return attributes.get(4..length);
        }
        attributes = attributes.get(length.max(4).next_multiple_of(4)..)?;
    }
}

fn number(bytes: &[u8], at: usize) -> Option<u32> {
    bytes.get(at..)?.first_chunk().map(|bytes| u32::from_ne_bytes(*bytes))
}

fn half(bytes: &[u8], at: usize) -> Option<u16> {
    bytes.get(at..)?.first_chunk().map(|bytes| u16::from_ne_bytes(*bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn a_request_is_as_long_as_it_says() {
        let request = request(7, DUMP, AF_INET, all_of(443), LISTEN, WANT_INFO);
        assert_eq!((request.len(), number(&request, 0), number(&request, 8)), (72, Some(72), Some(7)));
        assert_eq!(request[24..26], 443u16.to_be_bytes());
    }

    #[stead_test_attribute::needs(root)]
    #[test]
    fn a_reset_ends_one_connection_and_never_its_listener() {
        let mut diag = Diag::open().unwrap();
        for (listen, dial) in [("127.0.0.1:0", "127.0.0.1"), ("[::]:0", "127.0.0.1"), ("[::]:0", "::1")] {
            let listener = TcpListener::bind(listen).unwrap();
            let port = listener.local_addr().unwrap().port();
            let (visitor, _accepted) =
                (TcpStream::connect((dial, port)).unwrap(), listener.accept().unwrap());
            let connection = diag.connections(port).unwrap()[0];
            diag.reset(&connection).and_then(|()| diag.reset(&connection)).unwrap();
            visitor.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
            assert_eq!(visitor.peek(&mut [0]).unwrap_err().kind(), io::ErrorKind::ConnectionReset);
            assert!(TcpStream::connect((dial, port)).is_ok());
        }
    }

    #[test]
    fn a_truncated_reply_yields_no_entry() {
        let mut body = vec![0; MESSAGE_BYTES];
        body[..4].copy_from_slice(&[AF_INET6, 1, 0, 0]);
        body[4..6].copy_from_slice(&443u16.to_be_bytes());
        body[6..8].copy_from_slice(&50_000u16.to_be_bytes());
        body[8..24].copy_from_slice(&Ipv4Addr::new(192, 0, 2, 1).to_ipv6_mapped().octets());
        body[24..40].copy_from_slice(&Ipv4Addr::new(198, 51, 100, 7).to_ipv6_mapped().octets());
        let ours = if cfg!(target_endian = "little") { 0x75 } else { 0x57 };
        let info = [&12u16.to_ne_bytes()[..], &INET_DIAG_INFO.to_ne_bytes(), &[1, 0, 0, 0, 0, 7, ours, 0]];
        let message = [vec![0; HEADER_BYTES], body, info.concat()].concat();
        let parsed = entry(&message).unwrap();
        assert_eq!(parsed.flow.local, "192.0.2.1:443".parse().unwrap());
        assert_eq!(parsed.flow.remote, "198.51.100.7:50000".parse().unwrap());
        assert_eq!(parsed.offered, Some(Offered { timestamps: true, sack: true, wscale: Some(7) }));
        for length in 0..HEADER_BYTES + MESSAGE_BYTES {
            assert_eq!(entry(&message[..length]), None, "{length} bytes");
        }
    }

    #[test]
    fn a_zero_length_ends_messages_and_attributes() {
        assert_eq!(Messages(&[0; 64]).count(), 0);
        assert_eq!(find(&[0; 64], INET_DIAG_INFO), None);
    }

    #[test]
    fn only_the_listener_that_would_accept_is_found() {
        let mut diag = Diag::open().unwrap();
        for (listen, dial, is_found) in [
            ("127.0.0.1:0", "127.0.0.1", true),
            ("127.0.0.1:0", "127.0.0.2", false),
            ("0.0.0.0:0", "127.0.0.2", true),
            ("[::]:0", "127.0.0.1", true),
            ("[::1]:0", "::1", true),
            ("[::1]:0", "127.0.0.1", false),
        ] {
            let listener = TcpListener::bind(listen).unwrap();
            let at = SocketAddr::new(dial.parse().unwrap(), listener.local_addr().unwrap().port());
            let waiting = is_found.then(|| TcpStream::connect(at).unwrap());
            let queue = diag.listener(at).unwrap().map(|(waiting, _)| waiting);
            assert_eq!(queue, is_found.then_some(1), "{listen} {dial}");
            drop((listener, waiting));
            assert_eq!(diag.listener(at).unwrap(), None, "{listen} {dial}");
        }
    }

    #[test]
    fn a_connection_on_loopback_is_found_from_both_families_of_listener() {
        let mut diag = Diag::open().unwrap();
        for (listen, dial) in [("127.0.0.1:0", "127.0.0.1"), ("[::]:0", "127.0.0.1"), ("[::]:0", "::1")] {
            let listener = TcpListener::bind(listen).unwrap();
            let port = listener.local_addr().unwrap().port();
            let visitor = TcpStream::connect((dial, port)).unwrap();
            let flow = Flow {
                remote: visitor.local_addr().unwrap(),
                local: SocketAddr::new(dial.parse().unwrap(), port),
            };
            let found = diag.connections(port).unwrap();
            assert_eq!(found.iter().map(|entry| entry.flow).collect::<Vec<_>>(), [flow]);
            assert!(found[0].offered.is_some());
            let queue: Vec<_> = diag.listeners(port).unwrap().iter().map(|entry| entry.queue.0).collect();
            assert_eq!(queue, [1]);
        }
    }
}
