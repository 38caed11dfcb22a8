//! The QUIC endpoint of a forwarder or relay: the mesh's handshake, with settings for many streams and much data.
//!
//! **Invariant.** The window of a connection is many times that of a stream, so a slow visitor delays no other.

use super::directory::Directory;
use super::endpoint::{SOCKET_BUFFER_BYTES, on_socket, udp_socket};
use super::tls::{self, Accept, LocalKey};
use crate::base::identity::Identity;
use quinn::congestion::CubicConfig;
use quinn::{AckFrequencyConfig, ClientConfig, Connection, Endpoint, ServerConfig, TransportConfig, VarInt};
use rustix::net::sockopt::set_socket_send_buffer_size_force;
use socket2::SockRef;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use stead_proto::features::forwarding::limits::streams_max;
use stead_proto::id::PublicKey;
use stead_proto::roster::Contact;

const ALPN: &[u8] = b"stead-forward/1";
const SERVER_NAME: &str = "forward.stead";
/// Only the side that has dialled sends these. The acknowledgement shows it that the other side lives.
const KEEP_ALIVE: Duration = Duration::from_secs(1);
/// After this silence, all connections through a peer are reset.
const IDLE_MS_MAX: u32 = 8_000;
/// Unread bytes of all streams from one peer. A forwarder ends stalled connections long before that.
const CONNECTION_WINDOW_BYTES: u32 = 256 << 20;
/// One connection stands for many, so it starts with the window of ten TCP connections.
const FIRST_WINDOW_BYTES: u64 = 140_000;
/// Packets that may wait for an acknowledgement. Most acknowledgements then travel with a response.
const UNACKNOWLEDGED_MAX: u32 = 16;
/// The only datagram is the confirmation of a new connection.
const DATAGRAM_BYTES_MAX: usize = 1_024;
const HANDSHAKES_WAITING_MAX: usize = 128;

#[derive(Debug)]
pub(crate) struct Tunnel {
    pub(crate) endpoint: Endpoint,
    key: LocalKey,
    /// Unread bytes of one stream.
    window_bytes: u32,
}

impl Tunnel {
    /// Accepts the keys in `directory`. Needs a runtime.
    pub(crate) fn open(
        identity: &Identity,
        bind: SocketAddr,
        directory: Directory,
        window_bytes: u32,
    ) -> io::Result<Self> {
        let socket = udp_socket(bind)?;
        // Visitors' data must not compete with leases in this host's queues.
        SockRef::from(&socket).set_priority(0)?;
        // A small buffer only costs throughput.
        let _ = set_socket_send_buffer_size_force(&socket, SOCKET_BUFFER_BYTES);
        let crypto = tls::server_config(identity, SERVER_NAME.into(), directory, vec![ALPN.into()]);
        let mut server = ServerConfig::with_crypto(Arc::new(crypto.map_err(io::Error::other)?));
        server
            .transport_config(settings(streams_max(0), window_bytes, None))
            .max_incoming(HANDSHAKES_WAITING_MAX);
        let endpoint = on_socket(identity, server, socket)?;
        Ok(Self { endpoint, key: LocalKey::new(identity).map_err(io::Error::other)?, window_bytes })
    }

    pub(crate) async fn dial(&self, contact: Contact) -> io::Result<Connection> {
        let crypto =
            tls::client_config(&self.key, Accept::Key(contact.key), ALPN).map_err(io::Error::other)?;
        let mut config = ClientConfig::new(Arc::new(crypto));
        // The side that accepts opens no streams.
        config.transport_config(settings(0, self.window_bytes, Some(KEEP_ALIVE)));
        Ok(self.endpoint.connect_with(config, contact.at, SERVER_NAME).map_err(io::Error::other)?.await?)
    }

    /// The key that the other side proved to hold.
    pub(crate) fn peer_key(connection: &Connection) -> Option<PublicKey> {
        tls::peer_key(connection)
    }
}

fn settings(streams_max: u32, window_bytes: u32, keep_alive: Option<Duration>) -> Arc<TransportConfig> {
    let (mut settings, mut cubic, mut acks) =
        (TransportConfig::default(), CubicConfig::default(), AckFrequencyConfig::default());
    cubic.initial_window(FIRST_WINDOW_BYTES);
    acks.ack_eliciting_threshold(UNACKNOWLEDGED_MAX.into()).max_ack_delay(Some(Duration::from_millis(2)));
    settings
        .max_concurrent_bidi_streams(streams_max.into())
        .max_concurrent_uni_streams(0_u8.into())
        .datagram_receive_buffer_size(Some(DATAGRAM_BYTES_MAX))
        .stream_receive_window(window_bytes.into())
        .receive_window(CONNECTION_WINDOW_BYTES.into())
        .initial_rtt(Duration::from_millis(50))
        .keep_alive_interval(keep_alive)
        .max_idle_timeout(Some(VarInt::from_u32(IDLE_MS_MAX).into()))
        .ack_frequency_config(Some(acks))
        .congestion_controller_factory(Arc::new(cubic));
    Arc::new(settings)
}
