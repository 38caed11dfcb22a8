//! DNS messages to and from one name server (RFC 1035), over UDP or TCP.
//!
//! **Invariant.** Every call respects the caller's deadline, and a reply counts only if it matches the
//! question.

use super::LookupError;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, ToSocketAddrs as _, UdpSocket};
use std::time::{Duration, Instant};

use domain::base::iana::{Class, Rcode};
use domain::base::{Message, MessageBuilder, Name, Rtype};
use domain::rdata::{A, Aaaa, Cname, Txt};

/// A name on the wire.
pub(super) type Host = Name<Vec<u8>>;
pub(super) type Reply = Message<Vec<u8>>;

pub(super) const PORT: u16 = 53;
/// Longer replies come over TCP.
const DATAGRAM_BYTES_MAX: usize = 4_096;

pub(super) fn host(text: &str) -> Result<Host, LookupError> {
    Host::vec_from_str(text).map_err(|source| LookupError::Name { text: text.into(), source })
}

/// The addresses of a server that is written `HOST` or `HOST:PORT`.
pub(super) fn resolve(server: &str) -> io::Result<BTreeSet<SocketAddr>> {
    if let Ok(address) = server.parse::<IpAddr>() {
        return Ok([SocketAddr::new(address, PORT)].into());
    }
    match server.rsplit_once(':') {
        Some(_) => server.to_socket_addrs().map(Iterator::collect),
        None => (server, PORT).to_socket_addrs().map(Iterator::collect),
    }
}

/// Builds a query. Set `recursive` for a resolver, but not for an authoritative server.
pub(super) fn question(name: &Host, kind: Rtype, recursive: bool) -> Vec<u8> {
    let mut builder = MessageBuilder::new_vec();
    builder.header_mut().set_id(id());
    builder.header_mut().set_rd(recursive);
    let mut question = builder.question();
    question.push((name, kind, Class::IN)).expect("one name fits a message");
    question.finish()
}

/// An unpredictable message ID.
pub(super) fn id() -> u16 {
    let [high, low, ..] = crate::base::random::number().to_ne_bytes();
    u16::from_ne_bytes([high, low])
}

/// Sends all requests over one TCP connection and returns the replies in request order.
pub(super) fn query_tcp(
    server: SocketAddr,
    requests: &[Vec<u8>],
    within: Duration,
) -> io::Result<Vec<Reply>> {
    exchange(server, requests, within).map_err(clarify_timeout)
}

/// A socket timeout is reported as `WouldBlock`, whose text is misleading.
fn clarify_timeout(error: io::Error) -> io::Error {
    if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) {
        io::Error::other("timed out")
    } else {
        error
    }
}

fn exchange(server: SocketAddr, requests: &[Vec<u8>], within: Duration) -> io::Result<Vec<Reply>> {
    let end = Instant::now() + within;
    let mut stream = TcpStream::connect_timeout(&server, within)?;
    stream.set_nodelay(true)?;
    let mut bytes = Vec::new();
    for request in requests {
        bytes.extend(u16::try_from(request.len()).map_err(io::Error::other)?.to_be_bytes());
        bytes.extend(request);
    }
    stream.set_write_timeout(Some(left(end)?))?;
    stream.write_all(&bytes)?;
    let mut replies: Vec<Reply> = Vec::new();
    while replies.len() < requests.len() {
        let mut length = [0; 2];
        stream.set_read_timeout(Some(left(end)?))?;
        stream.read_exact(&mut length)?;
        let mut bytes = vec![0; usize::from(u16::from_be_bytes(length))];
        stream.set_read_timeout(Some(left(end)?))?;
        stream.read_exact(&mut bytes)?;
        replies.extend(Message::from_octets(bytes).ok().filter(|reply| reply.header().qr()));
    }
    let answer = |request: &Vec<u8>| {
        let of = |reply: &&Reply| is_reply_to(reply, request);
        replies
            .iter()
            .find(of)
            .cloned()
            .ok_or_else(|| io::Error::other("the reply does not match the question"))
    };
    requests.iter().map(answer).collect()
}

/// Queries over UDP, then over TCP if that fails or the reply is truncated.
pub(super) fn ask(server: SocketAddr, request: &[u8], within: Duration) -> io::Result<Reply> {
    match datagram(server, request, within / 2) {
        Ok(reply) if !reply.header().tc() => Ok(reply),
        Ok(_) | Err(_) => {
            let replies = query_tcp(server, &[request.to_vec()], within / 2)?;
            replies.into_iter().next().ok_or_else(|| io::Error::other("no answer"))
        }
    }
}

fn datagram(server: SocketAddr, request: &[u8], within: Duration) -> io::Result<Reply> {
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let (socket, end) = (UdpSocket::bind((any, 0))?, Instant::now() + within);
    socket.connect(server)?;
    socket.send(request)?;
    let mut bytes = vec![0; DATAGRAM_BYTES_MAX];
    loop {
        socket.set_read_timeout(Some(left(end)?))?;
        let length = socket.recv(&mut bytes)?;
        let reply = Message::from_octets(bytes.get(..length).unwrap_or_default().to_vec());
        if let Some(reply) = reply.ok().filter(|reply| is_reply_to(reply, request)) {
            return Ok(reply);
        }
    }
}

/// IDs are random, so two requests can share one. Error replies and replies to an update may leave the question out.
fn is_reply_to(reply: &Reply, request: &[u8]) -> bool {
    let Ok(request) = Message::from_octets(request) else { return false };
    let same_question = reply.header_counts().qdcount() == 0 || reply.is_answer(&request);
    reply.header().qr() && reply.header().id() == request.header().id() && same_question
}

fn left(end: Instant) -> io::Result<Duration> {
    let left = end.saturating_duration_since(Instant::now());
    if left.is_zero() { Err(io::ErrorKind::TimedOut.into()) } else { Ok(left) }
}

/// The addresses in a reply and their TTL in seconds, or the server's error.
pub(super) fn addresses(reply: &Reply) -> Result<(BTreeSet<IpAddr>, u32), LookupError> {
    checked(reply)?;
    let (mut addresses, mut ttl_s) = (BTreeSet::new(), 0);
    let answer = reply.answer()?;
    for record in answer.limit_to::<A>().flatten() {
        addresses.insert(record.data().addr().into());
        ttl_s = ttl_s.max(record.ttl().as_secs());
    }
    for record in answer.limit_to::<Aaaa>().flatten() {
        addresses.insert(record.data().addr().into());
        ttl_s = ttl_s.max(record.ttl().as_secs());
    }
    Ok((addresses, ttl_s))
}

/// The CNAME target, if any.
pub(super) fn alias(reply: &Reply) -> Option<String> {
    let record = reply.answer().ok()?.limit_to::<Cname<_>>().flatten().next()?;
    Some(record.data().cname().to_string())
}

/// The addresses in the additional section, by name.
pub(super) fn glue(reply: &Reply) -> BTreeMap<String, BTreeSet<IpAddr>> {
    let mut found: BTreeMap<String, BTreeSet<IpAddr>> = BTreeMap::new();
    let Ok(additional) = reply.additional() else { return found };
    for record in additional.limit_to::<A>().flatten() {
        found.entry(record.owner().to_string()).or_default().insert(record.data().addr().into());
    }
    for record in additional.limit_to::<Aaaa>().flatten() {
        found.entry(record.owner().to_string()).or_default().insert(record.data().addr().into());
    }
    found
}

/// The TXT records in a reply.
pub(super) fn texts(reply: &Reply) -> Result<BTreeSet<String>, LookupError> {
    checked(reply)?;
    let answer = reply.answer()?;
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    Ok(answer.limit_to::<Txt<_>>().flatten().map(|record| text(record.data().text())).collect())
}

/// NXDOMAIN is a valid answer.
fn checked(reply: &Reply) -> Result<(), LookupError> {
    match reply.header().rcode() {
        Rcode::NOERROR | Rcode::NXDOMAIN => Ok(()),
        code => Err(LookupError::Code(code)),
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn questions_that_drew_the_same_id_each_get_their_own_answer() {
        let kinds = [Rtype::A, Rtype::AAAA, Rtype::TXT];
        let mut requests = kinds.map(|kind| question(&host("www.example.org").unwrap(), kind, false));
        let mut answers = Vec::new();
        for request in requests.iter_mut().rev() {
            request[..2].fill(7);
            let mut reply = Message::from_octets(request.clone()).unwrap();
            reply.header_mut().set_qr(true);
            answers.extend(u16::try_from(request.len()).unwrap().to_be_bytes());
            answers.extend(reply.as_slice());
        }
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            stream.write_all(&answers).unwrap();
            stream.read_to_end(&mut Vec::new()).unwrap();
        });

        let replies = query_tcp(address, &requests, Duration::from_secs(10)).unwrap();

        server.join().unwrap();
        assert_eq!(replies.iter().filter_map(Reply::qtype).collect::<Vec<_>>(), kinds);
    }
}
