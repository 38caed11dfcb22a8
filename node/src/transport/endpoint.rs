//! The UDP socket, and admission of incoming connections.
//!
//! **Invariant.** The reset key and the connection ID key are derived from the node's secret, so a restarted
//! node can reset its peers' old connections at once. With random keys, peers would wait for the idle timeout
//! (measured: 2 s instead of 0.2 s).

use super::addresses::canonical;
use super::batching::BatchingSocket;
use super::core::Core;
use super::counters::Refusal;
use super::directory::{Directory, Standing, Who};
use super::error::{Close, Refused, refusal};
use super::inbound::Inbound;
use super::links::Live;
use super::plane::Plane;
use super::profile::Profile;
use super::serve::serve;
use super::{TransportError, tls, wire};
use crate::base::identity::Identity;
use quinn::{Connection, Endpoint, EndpointConfig, Incoming, Runtime as _, ServerConfig, Side, TokioRuntime};
use quinn_proto::HashedConnectionIdGenerator;
use ring::hmac;
use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// With this many pending handshakes, clients must first validate their address.
const HANDSHAKES_UNPROVEN_MAX: usize = 16;
/// With this many pending handshakes, only peers' addresses are accepted.
const HANDSHAKES_UNKNOWN_HOSTS_MAX: usize = 64;
/// The overall limit of pending handshakes.
const HANDSHAKES_MAX: usize = 128;
/// Prioritises mesh packets in this host's queues (`TC_PRIO_INTERACTIVE`).
const SOCKET_PRIORITY: u32 = 6;
/// Holds the bursts of all peers while the thread is busy.
#[cfg(target_os = "linux")]
pub(super) const SOCKET_BUFFER_BYTES: usize = 4 << 20;

/// Opens the endpoint on the runtime of the caller.
pub(super) fn open(
    identity: &Identity,
    mesh_name: &str,
    bind: SocketAddr,
    directory: &Directory,
    profile: &Profile,
) -> Result<Endpoint, TransportError> {
    let socket = udp_socket(bind).map_err(|source| TransportError::Bind { address: bind, source })?;
    let crypto = tls::server_config(identity, mesh_name.to_owned(), directory.clone(), Plane::all_alpn())?;
    let mut server = ServerConfig::with_crypto(Arc::new(crypto));
    server.transport_config(profile.quinn(Side::Server)?).max_incoming(HANDSHAKES_MAX);
    on_socket(identity, server, socket).map_err(|source| TransportError::Bind { address: bind, source })
}

pub(super) fn on_socket(
    identity: &Identity,
    server: ServerConfig,
    socket: UdpSocket,
) -> io::Result<Endpoint> {
    // A small buffer only costs throughput.
    #[cfg(target_os = "linux")]
    let _ = rustix::net::sockopt::set_socket_recv_buffer_size_force(&socket, SOCKET_BUFFER_BYTES);
    let socket = Arc::new(BatchingSocket::new(TokioRuntime.wrap_udp_socket(socket)?));
    Endpoint::new_with_abstract_socket(
        endpoint_config(identity),
        Some(server),
        socket,
        Arc::new(TokioRuntime),
    )
}

fn endpoint_config(identity: &Identity) -> EndpointConfig {
    let reset_key = hmac::Key::new(hmac::HMAC_SHA256, identity.derive("quic reset").as_slice());
    let mut config = EndpointConfig::new(Arc::new(reset_key));
    let id_key = identity.derive("quic connection id");
    let id_key = u64::from_le_bytes(*id_key.first_chunk().expect("32 bytes hold 8"));
    config.cid_generator(move || Box::new(HashedConnectionIdGenerator::from_key(id_key)));
    config
}

/// A dual-stack socket, if the address and the kernel allow it.
pub(super) fn udp_socket(bind: SocketAddr) -> io::Result<UdpSocket> {
    let open = |bind: SocketAddr| {
        let socket = Socket::new(Domain::for_address(bind), Type::DGRAM, Some(Protocol::UDP))?;
        if bind.is_ipv6() {
            socket.set_only_v6(!bind.ip().is_unspecified())?;
        }
        #[cfg(target_os = "linux")]
        socket.set_priority(SOCKET_PRIORITY)?;
        socket.bind(&bind.into())?;
        Ok(socket.into())
    };
    match open(bind) {
        Err(error) if bind.is_ipv6() && bind.ip().is_unspecified() && no_ipv6(&error) => {
            open(SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), bind.port()))
        }
        result => result,
    }
}

fn no_ipv6(error: &io::Error) -> bool {
    use rustix::io::Errno;
    let errno = error.raw_os_error().map(Errno::from_raw_os_error);
    matches!(errno, Some(Errno::AFNOSUPPORT | Errno::ADDRNOTAVAIL))
}

/// Accepts connections until the endpoint is closed.
pub(super) async fn accept(core: Arc<Core>) {
    let (handshakes, mut tasks) = (Arc::new(()), JoinSet::new());
    while let Some(incoming) = core.endpoint.accept().await {
        while tasks.try_join_next().is_some() {}
        let source = canonical(incoming.remote_address()).ip();
        let under_way = Arc::strong_count(&handshakes) - 1;
        match admission(under_way, core.links.may_be_a_peer(source), incoming.remote_address_validated()) {
            Admission::Accept => {
                let (core, handshake) = (core.clone(), handshakes.clone());
                tasks.spawn(async move {
                    let Some(connection) = complete_handshake(&core, incoming, source).await else { return };
                    drop(handshake);
                    receive(&core, connection, source).await;
                });
            }
            // Fails only for a validated address, which never reaches this branch.
            Admission::ProveAddress => drop(incoming.retry()),
            Admission::Reject => {
                core.links.counters.refuse(Refusal::Crowded, source);
                incoming.ignore();
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Admission {
    Accept,
    ProveAddress,
    Reject,
}

const fn admission(under_way: usize, may_be_a_peer: bool, proven: bool) -> Admission {
    if under_way >= HANDSHAKES_MAX || (under_way >= HANDSHAKES_UNKNOWN_HOSTS_MAX && !may_be_a_peer) {
        Admission::Reject
    } else if under_way >= HANDSHAKES_UNPROVEN_MAX && !proven {
        Admission::ProveAddress
    } else {
        Admission::Accept
    }
}

async fn complete_handshake(core: &Core, incoming: Incoming, source: IpAddr) -> Option<Connection> {
    let at = canonical(incoming.remote_address());
    // `accept` already reports errors in the first packet, such as an unknown ALPN name.
    let shaken = async { incoming.accept()?.await };
    let error = match timeout(core.profile.dial_max, shaken).await.ok()? {
        Ok(connection) => return Some(connection),
        Err(error) => error,
    };
    match refusal(&error, Side::Server) {
        Some(Refused::ByUs(why)) => {
            core.links.counters.refuse(why, source);
            if matches!(why, Refusal::EvictedKey | Refusal::UnknownKey) {
                drop(core.inboxes.messages.try_send(Inbound::ConnectionRejected { at }));
            }
        }
        Some(Refused::ByPeer(why)) => core.links.counters.refused_by_peer(why, None),
        None => {}
    }
    None
}

/// Registers an accepted connection and reads from it until it ends.
async fn receive(core: &Arc<Core>, connection: Connection, source: IpAddr) {
    let live = accepted(core, &connection).ok_or(Close::Evicted);
    let admitted = live.and_then(|live| core.links.admit(&live).map(|admitted| (live, admitted)));
    let (live, admitted) = match admitted {
        Ok(admitted) => admitted,
        Err(close) => {
            core.links.counters.refuse(close.refusal().unwrap_or(Refusal::Malformed), source);
            close.close(&connection);
            return;
        }
    };
    drop(connection);
    tokio::join!(wire::send_welcome(&live.connection), serve(core, &live, admitted));
}

fn accepted(core: &Core, connection: &Connection) -> Option<Arc<Live>> {
    let (key, plane) = (tls::peer_key(connection)?, tls::plane(connection)?);
    let Standing::Accepted(who) = core.links.directory.standing(&key) else { return None };
    let dialled_by = match who {
        Who::Node(id) => id,
        Who::Operator => core.me,
    };
    Some(Arc::new(Live::new(connection.clone(), key, who, plane, dialled_by)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_handshakes_leaves_places_for_peers() {
        assert_eq!(admission(0, false, false), Admission::Accept);
        assert_eq!(
            admission(HANDSHAKES_UNPROVEN_MAX, true, false),
            Admission::ProveAddress,
            "sources can be forged"
        );
        assert_eq!(admission(HANDSHAKES_UNPROVEN_MAX, false, true), Admission::Accept);
        assert_eq!(admission(HANDSHAKES_UNKNOWN_HOSTS_MAX, false, true), Admission::Reject);
        assert_eq!(admission(HANDSHAKES_UNKNOWN_HOSTS_MAX, true, true), Admission::Accept);
        assert_eq!(admission(HANDSHAKES_MAX, true, true), Admission::Reject);
    }
}
