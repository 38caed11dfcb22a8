//! The relay: the process that leads database sessions from every server to the primary.
//!
//! ```text
//!  application or copy ─ TCP ─▶ 127.0.0.1:PORT ─ one QUIC stream ─▶ the primary's relay ─ TCP ─▶ database
//! ```
//!
//! **Invariant.** A session reaches only the database process that the primary's agent has opened for it, and
//! ends when the epoch changes or that permission does. A new session waits for a primary instead of failing.

use crate::companion::links::{Handshake, Links};
use crate::companion::{self, Companion, control::Setup, sandbox};
use crate::kernel::divert::FORWARDER_USER;
use quinn::{RecvStream, SendStream};
use rustix::thread::CapabilitySet;
use socket2::{Domain, Protocol, Socket, Type};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;
use stead_proto::features::database::bridge::Network;
use stead_proto::features::database::relay::{
    Client, FIRST_PACKET_BYTES_MAX, Listener, RelayActivity, RelayRoute, RelayTable, Target,
};
use stead_proto::features::database::spec::Engine;
use stead_proto::id::NodeId;
use tokio::io::{
    AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, Join, copy_bidirectional_with_sizes,
};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio::task::{AbortHandle, spawn_local};
use tokio::time::{sleep, timeout};

/// Like the forwarder's, it belongs to no account.
pub(super) const RELAY_USER: u32 = FORWARDER_USER - 1;
/// How long a new session waits for a primary. It covers a takeover.
const WAIT_MAX: Duration = Duration::from_secs(10);
const AGAIN_AFTER: Duration = Duration::from_millis(20);
/// More than a database is ever allowed on a small server.
const SESSIONS_MAX: usize = 2_048;
const BUFFER_BYTES: usize = 32 * 1024;
/// The first byte on a stream whose session has reached the database.
const ACCEPTED: u8 = 1;

pub(super) struct Relay {
    me: NodeId,
    links: Links,
    table: watch::Sender<RelayTable>,
    listeners: RefCell<BTreeMap<Listener, AbortHandle>>,
    /// Each session holds a reference to the first, and an application's also to the second.
    counts: [Rc<()>; 2],
}

/// A session that has not reached the database yet.
struct Opening {
    port: u16,
    from: NodeId,
    client: Client,
    /// For PostgreSQL, the client's first packet with its length. For MariaDB, a byte that is 1 for a copy.
    packet: Vec<u8>,
    _counted: Option<Rc<()>>,
}

type Stream = Join<RecvStream, SendStream>;

struct Server {
    socket: TcpStream,
    pid: u32,
}

enum Upstream {
    Local(Server),
    Remote(Stream),
}

/// Reads its settings from the standard input, prints one line (empty, or why it cannot start), and relays until
/// it gets an empty table or has no agent for five minutes.
///
/// # Errors
/// If it cannot start.
pub fn run() -> io::Result<()> {
    companion::run::<Relay>()
}

impl Companion for Relay {
    const NAME: &'static str = "relay";
    const PORT_OFFSET: u16 = 2;
    /// As much as Linux lets a TCP connection send.
    const WINDOW_BYTES: u32 = 4 << 20;
    type Table = RelayTable;
    type Activity = RelayActivity;

    fn start(setup: &Setup, links: Links) -> io::Result<Rc<Self>> {
        sandbox::enter(c"stead-relay", RELAY_USER, CapabilitySet::empty())?;
        let (table, listeners, counts) = Default::default();
        let relay = Rc::new(Self { me: setup.me, links, table, listeners, counts });
        spawn_local(relay.clone().accept_peers());
        Ok(relay)
    }

    fn links(&self) -> &Links {
        &self.links
    }

    fn answer(self: &Rc<Self>, table: RelayTable) -> Option<RelayActivity> {
        if table.routes.is_empty() {
            return None;
        }
        let mut listeners = self.listeners.borrow_mut();
        let wanted = table.listeners();
        listeners.extract_if(.., |at, _| !wanted.contains(at)).for_each(|(_, task)| task.abort());
        for at in &wanted {
            if !listeners.contains_key(at)
                && let Ok(listener) = listen(*at)
            {
                listeners.insert(*at, spawn_local(self.clone().accept_clients(listener, *at)).abort_handle());
            }
        }
        let taken = wanted
            .iter()
            .filter(|at| !listeners.contains_key(at))
            .map(|listener| listener.at.port())
            .collect();
        if *self.table.borrow() != table {
            self.links.follow(&table.peers);
            self.table.send_replace(table);
        }
        let [_, applications] = &self.counts;
        let sessions = u32::try_from(Rc::strong_count(applications) - 1).unwrap_or(u32::MAX);
        Some(RelayActivity { connected: self.links.connected(), sessions, taken })
    }

    /// Copies are always connected, and reconnect by themselves.
    fn is_busy(activity: &RelayActivity) -> bool {
        activity.sessions > 0
    }
}

impl Relay {
    async fn accept_clients(self: Rc<Self>, listener: TcpListener, at: Listener) {
        let is_stranger = |from: &Ipv4Addr| at.network.is_some_and(|network| !network.contains(*from));
        loop {
            match listener.accept().await {
                Ok((_, SocketAddr::V4(from))) if is_stranger(from.ip()) => {}
                Ok((socket, _)) => drop(spawn_local(self.clone().serve_client(socket, at))),
                // Out of descriptors.
                Err(_) => sleep(AGAIN_AFTER).await,
            }
        }
    }

    async fn serve_client(self: Rc<Self>, mut socket: TcpStream, at: Listener) -> Option<()> {
        let _counted = self.count()?;
        socket.set_nodelay(true).ok()?;
        let (port, is_copy) = (at.route, [u8::from(at.is_for_copies)]);
        let opening = match self.engine(port)? {
            Engine::Postgres => {
                timeout(WAIT_MAX, self.read_opening(&mut socket, port, self.me)).await.ok()??
            }
            Engine::MariaDb => self.read_opening(&mut is_copy.as_slice(), port, self.me).await?,
        };
        let (route, upstream) = timeout(WAIT_MAX, self.reach_primary(&opening)).await.ok()??;
        match upstream {
            Upstream::Local(server) => {
                pipe(socket, server.socket, self.until_revoked(&opening, route.epoch, server.pid)).await
            }
            Upstream::Remote(stream) => pipe(socket, stream, self.until_replaced(port, route.epoch)).await,
        }
    }

    /// Tries until a primary accepts the session.
    async fn reach_primary(&self, opening: &Opening) -> Option<(RelayRoute, Upstream)> {
        loop {
            let route = self.table.borrow().routes.get(&opening.port)?.clone();
            // MariaDB says goodbye to its primary when it is promoted, and would wait for itself.
            let is_own_copy =
                matches!(opening.client, Client::Copy(node) | Client::CopyWithSql(node) if node == self.me);
            if route.primary == self.me && is_own_copy {
                return None;
            }
            let attempt = async {
                if route.primary == self.me {
                    return self.connect(opening, route.epoch).await.map(Upstream::Local);
                }
                self.offer(opening, &route).await.map(Upstream::Remote)
            };
            tokio::select! {
                upstream = attempt => match upstream {
                    Some(upstream) => return Some((route, upstream)),
                    // A late cancel request would hit another query.
                    None if opening.client == Client::Cancel => return None,
                    None => sleep(AGAIN_AFTER).await,
                },
                () = self.until_replaced(opening.port, route.epoch) => {}
            }
        }
    }

    async fn offer(&self, opening: &Opening, route: &RelayRoute) -> Option<Stream> {
        let (mut send, mut receive) = self.links.to(route.primary)?.open_bi().await.ok()?;
        let header = [&opening.port.to_be_bytes()[..], &route.epoch.to_be_bytes(), &opening.packet].concat();
        send.write_all(&header).await.ok()?;
        (receive.read_u8().await.ok()? == ACCEPTED).then(|| tokio::io::join(receive, send))
    }

    async fn accept_peers(self: Rc<Self>) {
        while let Some(handshake) = self.links.accept().await {
            spawn_local(self.clone().serve_peer(handshake));
        }
    }

    async fn serve_peer(self: Rc<Self>, handshake: Handshake) -> Option<()> {
        let (from, connection) = self.links.admit(handshake).await?;
        connection.set_max_concurrent_bi_streams(u32::try_from(SESSIONS_MAX / 2).ok()?.into());
        loop {
            let (send, receive) = connection.accept_bi().await.ok()?;
            spawn_local(self.clone().serve_stream(tokio::io::join(receive, send), from));
        }
    }

    async fn serve_stream(self: Rc<Self>, mut stream: Stream, from: NodeId) -> Option<()> {
        let _counted = self.count()?;
        let connected = async {
            let (port, epoch) = (stream.read_u16().await.ok()?, stream.read_u64().await.ok()?);
            let opening = self.read_opening(&mut stream, port, from).await?;
            let server = self.connect(&opening, epoch).await?;
            stream.write_u8(ACCEPTED).await.ok().map(|()| (opening, epoch, server))
        };
        let (opening, epoch, server) = timeout(WAIT_MAX, connected).await.ok()??;
        pipe(stream, server.socket, self.until_revoked(&opening, epoch, server.pid)).await
    }

    async fn read_opening(
        &self,
        from_client: &mut (impl AsyncRead + Unpin),
        port: u16,
        from: NodeId,
    ) -> Option<Opening> {
        let (client, packet) = match self.engine(port)? {
            Engine::Postgres => read_first_packet(from_client).await?,
            Engine::MariaDb => {
                let is_copy = from_client.read_u8().await.ok()?;
                (if is_copy == 0 { Client::Application } else { Client::Copy(from) }, vec![is_copy])
            }
        };
        let [_, applications] = &self.counts;
        let _counted = (client == Client::Application).then(|| applications.clone());
        Some(Opening { port, from, client, packet, _counted })
    }

    /// Waits until the session is admitted, and connects it to the local database.
    async fn connect(&self, opening: &Opening, epoch: u64) -> Option<Server> {
        let is_decided =
            |table: &RelayTable| opening.client == Client::Cancel || opening.admitted(table, epoch).is_some();
        let (address, port, pid) = {
            let mut tables = self.table.subscribe();
            let table = tables.wait_for(is_decided).await.ok()?;
            let address =
                table.routes.get(&opening.port)?.network.map_or(Ipv4Addr::LOCALHOST, Network::database);
            opening.admitted(&table, epoch).map(|target| (address, target.port, target.pid))?
        };
        let mut socket = tcp_socket().ok()?.connect((address, port).into()).await.ok()?;
        // While that process lives, no other can have its port.
        if !Path::new("/proc").join(pid.to_string()).exists() {
            return None;
        }
        socket.set_nodelay(true).ok()?;
        if self.engine(opening.port)? == Engine::Postgres {
            socket.write_all(&opening.packet).await.ok()?;
        }
        Some(Server { socket, pid })
    }

    async fn until_revoked(&self, opening: &Opening, epoch: u64, pid: u32) {
        let is_revoked = |table: &RelayTable| {
            opening
                .target(table, epoch)
                .is_none_or(|target| target.pid != pid || !target.access.keeps(opening.client, opening.from))
        };
        drop(self.table.subscribe().wait_for(is_revoked).await);
    }

    async fn until_replaced(&self, port: u16, epoch: u64) {
        let is_replaced =
            |table: &RelayTable| table.routes.get(&port).is_none_or(|route| route.epoch != epoch);
        drop(self.table.subscribe().wait_for(is_replaced).await);
    }

    fn engine(&self, port: u16) -> Option<Engine> {
        self.table.borrow().routes.get(&port).map(|route| route.engine)
    }

    fn count(&self) -> Option<Rc<()>> {
        let [all, _] = &self.counts;
        (Rc::strong_count(all) <= SESSIONS_MAX).then(|| all.clone())
    }
}

impl Opening {
    /// The local database, if it is the primary of `epoch`.
    fn target<'t>(&self, table: &'t RelayTable, epoch: u64) -> Option<&'t Target> {
        table.routes.get(&self.port).filter(|route| route.epoch == epoch)?.target.as_ref()
    }

    /// The same if it is open to this session.
    fn admitted<'t>(&self, table: &'t RelayTable, epoch: u64) -> Option<&'t Target> {
        self.target(table, epoch).filter(|target| target.access.admits(self.client, self.from))
    }
}

async fn read_first_packet(from_client: &mut (impl AsyncRead + Unpin)) -> Option<(Client, Vec<u8>)> {
    let length = from_client.read_u32().await.ok()?;
    let mut packet = length.to_be_bytes().to_vec();
    packet.resize(usize::try_from(length).ok().filter(|bytes| *bytes <= FIRST_PACKET_BYTES_MAX)?, 0);
    let body = packet.get_mut(size_of::<u32>()..)?;
    from_client.read_exact(body).await.ok()?;
    Some((Client::of(body), packet))
}

/// The sandbox requires that the protocol is named.
fn tcp_socket() -> io::Result<TcpSocket> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM.nonblocking(), Some(Protocol::TCP))?;
    Ok(TcpSocket::from_std_stream(socket.into()))
}

fn listen(listener: Listener) -> io::Result<TcpListener> {
    let socket = tcp_socket()?;
    socket.set_reuseaddr(true)?;
    // Docker makes and removes the network when it likes.
    socket2::SockRef::from(&socket).set_freebind_v4(listener.network.is_some())?;
    socket.bind(listener.at.into())?;
    socket.listen(1_024)
}

/// Both engines' messages have lengths, so a client notices an early end without a reset.
async fn pipe(
    mut client: impl AsyncRead + AsyncWrite + Unpin,
    mut server: impl AsyncRead + AsyncWrite + Unpin,
    end: impl Future<Output = ()>,
) -> Option<()> {
    tokio::select! {
        biased;
        () = end => None,
        copied = copy_bidirectional_with_sizes(&mut client, &mut server, BUFFER_BYTES, BUFFER_BYTES) => copied.ok().map(drop),
    }
}
