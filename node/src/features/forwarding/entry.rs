//! Accepts visitors, and finds a server for each.
//!
//! **Invariant.** Until a server has accepted, only replayable bytes are sent, and they stay in the visitor's
//! socket. So another server can always be tried, and no request that writes arrives twice.

use super::connections::Slot;
use super::pipe::{self, ACCEPTED, Stream};
use super::shared::Shared;
use crate::kernel::divert::FORWARDER_MARK;
use quinn::Connection;
use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};
use socket2::TcpKeepalive;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::pin::pin;
use std::rc::Rc;
use std::time::{Duration, Instant};
use stead_proto::features::forwarding::limits::{START_AWAITED_FOR, WAIT_MAX};
use stead_proto::features::forwarding::{Header, Route, Table, is_replayable};
use stead_proto::id::NodeId;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

const BACKLOG: i32 = 4_096;
/// Detects visitors that have vanished.
const KEEP_ALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(60)).with_interval(Duration::from_secs(10));
/// The first and the longest pause after all servers have declined.
const AGAIN_AFTER: [Duration; 2] = [Duration::from_millis(1), Duration::from_millis(100)];
/// How long a server may take to accept, beyond three round trips.
const ANSWER_WITHIN: Duration = Duration::from_millis(500);
const LOOK_EVERY: Duration = Duration::from_millis(250);
const EARLY_BYTES_MAX: usize = 4_096;

/// The sockets to which the kernel hands diverted connections.
pub(super) fn listen(port: u16) -> io::Result<Vec<TcpListener>> {
    let listen = |address: IpAddr| {
        let socket = pipe::socket((address, port).into())?;
        socket.set_mark(FORWARDER_MARK)?;
        socket.set_tcp_keepalive(&KEEP_ALIVE)?;
        socket.listen(BACKLOG)?;
        TcpListener::from_std(socket.into())
    };
    let v4 = listen(Ipv4Addr::LOCALHOST.into())?;
    match listen(Ipv6Addr::LOCALHOST.into()) {
        Ok(v6) => Ok(vec![v4, v6]),
        Err(error) if error.kind() == ErrorKind::AddrInUse => Err(error),
        // The host has no IPv6.
        Err(_) => Ok(vec![v4]),
    }
}

pub(super) async fn accept(shared: Rc<Shared>, listener: TcpListener) {
    loop {
        let Ok((socket, visitor)) = listener.accept().await else {
            // Descriptors or memory may be free later.
            sleep(AGAIN_AFTER[1]).await;
            continue;
        };
        if let Ok(to) = socket.local_addr()
            && let Some(route) = shared.table().routes.get(&to.port())
            && let Some(slot) = shared.connections.admit(Some((visitor.ip(), route.visitor_connections_max)))
        {
            spawn_local(forward(shared.clone(), socket, Header { visitor, to }, slot));
        }
    }
}

async fn forward(shared: Rc<Shared>, mut socket: TcpStream, header: Header, slot: Slot) {
    // Boxed, so that an open connection does not keep the memory of this step.
    let found = Box::pin(async {
        tokio::select! {
            biased;
            found = find_server(&shared, &socket, &header, &slot) => found,
            () = give_up(&shared, &socket, header.to.port()) => None,
        }
    });
    let Some((_counted, mut stream)) = found.await else {
        shared.connections.totals.borrow_mut().failed += 1;
        return;
    };
    shared.connections.totals.borrow_mut().sent += 1;
    pipe::run(&mut socket, &mut stream, &slot, || true).await;
}

/// Ends when the visitor has waited for long enough. Where an application must start first, many wait, so it also looks whether he has left.
async fn give_up(shared: &Shared, socket: &TcpStream, port: u16) {
    let (begun, mut patience) = (Instant::now(), WAIT_MAX);
    while begun.elapsed() < Duration::from_nanos(patience.as_ns()) {
        sleep(LOOK_EVERY).await;
        if shared.table().routes.get(&port).is_some_and(|route| route.is_closed_at(shared.links.me())) {
            patience = WAIT_MAX.plus(START_AWAITED_FOR);
            if matches!(recv(socket, &mut [0], RecvFlags::PEEK), Ok((0, _)) | Err(Errno::CONNRESET)) {
                return;
            }
        }
    }
}

async fn find_server(
    shared: &Shared,
    socket: &TcpStream,
    header: &Header,
    slot: &Slot,
) -> Option<(Rc<Connection>, Stream)> {
    let (mut tables, mut pause, port) = (shared.tables.subscribe(), AGAIN_AFTER[0], header.to.port());
    'table: loop {
        let table = tables.borrow_and_update().clone();
        let route = table.routes.get(&port)?;
        for node in route.order(slot.number, |node| shared.links.load(node)) {
            let Some(link) = shared.links.to(node) else { continue };
            let offered = tokio::select! {
                biased;
                offered = timeout(ANSWER_WITHIN + 3 * link.rtt(), offer(&link, socket, header, slot)) => offered,
                _ = tables.wait_for(|next| is_replaced(node, route, next, port)) => continue 'table,
            };
            if let Ok(Ok(stream)) = offered {
                return Some((link, stream));
            }
        }
        let has_changed = timeout(pause, tables.changed()).await.is_ok();
        pause = if has_changed { AGAIN_AFTER[0] } else { (pause * 5 / 4).min(AGAIN_AFTER[1]) };
    }
}

/// Whether a newer table prefers other servers, so that `node` may be dead.
fn is_replaced(node: NodeId, route: &Route, next: &Table, port: u16) -> bool {
    let prefers_others = |next: &Route| next.weights.get(&node).is_none_or(|weight| *weight == 0);
    next.routes.get(&port).is_none_or(|next| next.weights != route.weights && prefers_others(next))
}

/// Asks one server to take the connection. A first request travels with the question, which saves a round trip.
async fn offer(link: &Connection, socket: &TcpStream, header: &Header, slot: &Slot) -> io::Result<Stream> {
    let mut stream = Stream::from(link.open_bi().await?);
    let (mut first, mut answer) = (peek(socket), [0]);
    stream.send.write_all(&[&header.encode(), first.as_deref().unwrap_or_default()].concat()).await?;
    {
        let mut answered = pin!(stream.receive.read_exact(&mut answer));
        tokio::select! {
            biased;
            read = &mut answered => read,
            Some(arrived) = peek_on_arrival(socket), if first.is_none() => {
                first = Some(arrived);
                stream.send.write_all(first.as_deref().unwrap_or_default()).await?;
                answered.await
            }
        }
        .map_err(io::Error::other)?;
    }
    if answer != [ACCEPTED] {
        return Err(ErrorKind::InvalidData.into());
    }
    if let Some(mut sent) = first.filter(|sent| !sent.is_empty()) {
        let (taken, _) = recv(socket, sent.as_mut_slice(), RecvFlags::empty())?;
        slot.passed(taken);
    }
    Ok(stream)
}

/// The visitor's first bytes, or no bytes if they are not replayable. `None` if nothing has arrived.
fn peek(socket: &TcpStream) -> Option<Vec<u8>> {
    let mut buffer = [0; EARLY_BYTES_MAX];
    let (length, _) = recv(socket, &mut buffer, RecvFlags::PEEK).ok()?;
    Some(buffer.get(..length).filter(|first| is_replayable(first)).unwrap_or_default().into())
}

async fn peek_on_arrival(socket: &TcpStream) -> Option<Vec<u8>> {
    // `readable` would not do: a new socket counts as readable before anything has arrived.
    socket.peek(&mut [0]).await.ok()?;
    peek(socket)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use tokio::io::AsyncWriteExt as _;

    #[tokio::test]
    async fn a_request_that_arrives_after_its_connection_is_waited_for() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let mut visitor = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (socket, _) = listener.accept().await.unwrap();
        let mut arrival = pin!(peek_on_arrival(&socket));
        assert_eq!(arrival.as_mut().now_or_never(), None);

        let request = b"GET / HTTP/1.1\r\nHost: example.org\r\n\r\n";
        visitor.write_all(request).await.unwrap();
        assert_eq!(arrival.await.unwrap(), request);
    }
}
