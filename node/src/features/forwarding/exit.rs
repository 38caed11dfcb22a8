//! Accepts streams from peers, and connects each to the local application.
//!
//! **Invariant.** A peer chooses only among the site's ports, never the address. A stream is declined by
//! resetting it before any of its bytes have reached the application.

use super::connections::Slot;
use super::pipe::{self, ACCEPTED, Stream};
use super::shared::Shared;
use crate::companion::links::Handshake;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;
use stead_proto::features::forwarding::limits::streams_max;
use stead_proto::features::forwarding::{Admission, HEADER_BYTES, Header};
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::spawn_local;
use tokio::time::timeout;

/// For the header and the connection to the application. The peer has tried another server by then.
const DELIVER_WITHIN: Duration = Duration::from_secs(2);
/// Below the ports that clients choose, so that a visitor's direct connection has another one, and above those of
/// most services.
const SOURCE_PORTS: Range<u16> = 12_000..32_768;
const SOURCE_PORTS_TRIED_MAX: usize = 64;

pub(super) async fn accept(shared: Rc<Shared>) {
    while let Some(handshake) = shared.links.accept().await {
        spawn_local(serve(shared.clone(), handshake));
    }
}

async fn serve(shared: Rc<Shared>, handshake: Handshake) -> Option<()> {
    let (_, connection) = shared.links.admit(handshake).await?;
    let mut allowed = None;
    loop {
        let stream = Stream::from(connection.accept_bi().await.ok()?);
        let wanted = streams_max(shared.connections.totals.borrow().open);
        if allowed.replace(wanted) != Some(wanted) {
            connection.set_max_concurrent_bi_streams(wanted.into());
        }
        if let Some(slot) = shared.connections.admit(None) {
            spawn_local(deliver(shared.clone(), stream, slot));
        }
    }
}

async fn deliver(shared: Rc<Shared>, mut stream: Stream, slot: Slot) {
    // Boxed, so that an open connection does not keep the memory of this step.
    let connected = Box::pin(timeout(DELIVER_WITHIN, connect(&shared, &mut stream))).await;
    let Ok(Some((mut socket, port))) = connected else { return };
    shared.connections.totals.borrow_mut().received += 1;
    slot.lead_to(port);
    pipe::run(&mut socket, &mut stream, &slot, || may_write(&shared, port)).await;
}

pub(super) fn may_write(shared: &Shared, port: u16) -> bool {
    shared.table().routes.get(&port).is_some_and(|route| match route.admission {
        Admission::WithLease => shared.leases.holds(port),
        Admission::Open | Admission::Draining => true,
    })
}

/// Returns the connection to the application, and its public port.
async fn connect(shared: &Shared, stream: &mut Stream) -> Option<(TcpStream, u16)> {
    let mut header = [0; HEADER_BYTES];
    stream.receive.read_exact(&mut header).await.ok()?;
    let (header, table) = (Header::decode(&header), shared.table());
    let port = header.to.port();
    let route = table
        .routes
        .get(&port)
        .filter(|route| route.admission != Admission::Draining && !route.is_closed_at(shared.links.me()))
        .filter(|_| may_write(shared, port))?;
    let mut socket = None;
    if let Some(proxy_port) = route.proxy_port {
        socket = dial_with_header(shared, proxy_port, &header.proxy_protocol(&table.local)).await.ok();
    }
    // The public port also has the holding page. The application may listen in only one family.
    for is_ipv4 in [header.visitor.is_ipv4(), header.visitor.is_ipv6()] {
        if socket.is_none()
            && let Some(at) = table.local.iter().find(|at| at.is_ipv4() == is_ipv4)
        {
            socket = dial(shared, header.source_for(*at, &table.local), (*at, port).into()).await.ok();
        }
    }
    let socket = socket?;
    stream.send.write_all(&[ACCEPTED]).await.ok()?;
    Some((socket, port))
}

async fn dial_with_header(shared: &Shared, port: u16, header: &[u8]) -> io::Result<TcpStream> {
    let mut socket = dial(shared, Ipv4Addr::LOCALHOST.into(), (Ipv4Addr::LOCALHOST, port).into()).await?;
    socket.write_all(header).await?;
    Ok(socket)
}

async fn dial(shared: &Shared, from: IpAddr, to: SocketAddr) -> io::Result<TcpStream> {
    for _ in 0..SOURCE_PORTS_TRIED_MAX {
        shared.dials.set((shared.dials.get() + 1) % (SOURCE_PORTS.end - SOURCE_PORTS.start));
        let port = SOURCE_PORTS.start + shared.dials.get();
        let connected =
            async { TcpSocket::from_std_stream(pipe::socket((from, port).into())?.into()).connect(to).await };
        match connected.await {
            Err(error) if matches!(error.kind(), ErrorKind::AddrInUse | ErrorKind::AddrNotAvailable) => {}
            result => return result,
        }
    }
    Err(ErrorKind::AddrInUse.into())
}
