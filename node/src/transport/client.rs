//! The operator's client for the admin plane. Not specific to Linux.

use super::error::{CallError, Close, Refused, refusal};
use super::mesh_name::mesh_name;
use super::plane::Plane;
use super::profile::Profile;
use super::send::exchange;
use super::tls::Accept;
use super::{Refusal, TransportError, tls, wire};
use crate::base::identity::Identity;
use bytes::Bytes;
use quinn::{ClientConfig, Connection, Endpoint, Side};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use stead_proto::id::{ClusterId, PublicKey};
use stead_proto::limits::ADMIN_FRAME_BYTES_MAX;
use tokio::time::timeout;

#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("cannot open a UDP socket: {0}")]
    Socket(#[source] io::Error),
    /// A bug or an invalid key.
    #[error(transparent)]
    Setup(#[from] TransportError),
    #[error("{0} is not an address that this machine can connect to")]
    Address(SocketAddr),
    #[error("no answer from {0} in time: check that the agent is running and that its UDP port is open")]
    Unreachable(SocketAddr),
    /// The wrong host answered, or the node rejected this client.
    #[error("{address}: {}", advice(.why))]
    Refused { address: SocketAddr, why: Refusal },
    #[error("request failed: {0}")]
    Request(#[from] CallError),
}

const fn advice(refusal: &Refusal) -> &'static str {
    match refusal {
        Refusal::UnknownKey => "the node does not know your key: ask an admin to add you as an operator",
        Refusal::EvictedKey => "the node no longer accepts your key: ask an admin",
        Refusal::WrongNode => "another node answers at this address: check the address and the node's key",
        Refusal::WrongMesh => {
            "the node belongs to another mesh: check the address, or use that mesh's context"
        }
        Refusal::WrongPlane => {
            "the node uses another protocol version: use the same `stead` version as the node"
        }
        Refusal::Malformed => "the program at this address is not a stead agent",
        Refusal::Crowded => "too many connections: try again in a moment",
    }
}

/// An operator's connection to one node.
#[derive(Debug)]
pub struct AdminClient {
    endpoint: Endpoint,
    connection: Connection,
}

impl AdminClient {
    /// Connects to the node with `node_key` at `address`, within `deadline`.
    ///
    /// # Errors
    /// [`ClientError`], which includes the remedy.
    pub async fn connect(
        identity: &Identity,
        cluster: ClusterId,
        node_key: PublicKey,
        address: SocketAddr,
        deadline: Duration,
    ) -> Result<Self, ClientError> {
        let endpoint = Endpoint::client((Ipv6Addr::UNSPECIFIED, 0).into())
            .or_else(|_| Endpoint::client((Ipv4Addr::UNSPECIFIED, 0).into()))
            .map_err(ClientError::Socket)?;
        let shown = tls::LocalKey::new(identity).map_err(TransportError::Tls)?;
        let crypto = tls::client_config(&shown, Accept::Key(node_key), Plane::Admin.alpn())
            .map_err(TransportError::Tls)?;
        let mut config = ClientConfig::new(Arc::new(crypto));
        config.transport_config(Profile::default().quinn(Side::Client)?);
        let connecting = endpoint
            .connect_with(config, address, &mesh_name(cluster))
            .map_err(|_| ClientError::Address(address))?;
        let welcomed = async {
            let connection = connecting.await?;
            wire::await_welcome(&connection).await?;
            Ok(connection)
        };
        match timeout(deadline, welcomed).await {
            Ok(Ok(connection)) => Ok(Self { endpoint, connection }),
            Ok(Err(error)) => Err(match refusal(&error, Side::Client) {
                Some(Refused::ByUs(why) | Refused::ByPeer(why)) => ClientError::Refused { address, why },
                None => ClientError::Unreachable(address),
            }),
            Err(_) => Err(ClientError::Unreachable(address)),
        }
    }

    /// Sends one request and waits for its answer, at most `deadline`.
    ///
    /// # Errors
    /// [`ClientError::Request`]; unless it is [`CallError::Send`], the node may have acted.
    pub async fn request(&self, request: Bytes, deadline: Duration) -> Result<Vec<u8>, ClientError> {
        super::send::check(request.len(), ADMIN_FRAME_BYTES_MAX).map_err(CallError::Send)?;
        let answer = timeout(deadline, exchange(&self.connection, request, ADMIN_FRAME_BYTES_MAX)).await;
        Ok(answer.unwrap_or(Err(CallError::TimedOut))?)
    }

    /// Closes the connection, so that the node frees its slot at once.
    pub async fn close(self, deadline: Duration) {
        self.endpoint.close(Close::Shutdown.code(), &[]);
        // Otherwise the node's idle timeout closes it.
        let _ = timeout(deadline, self.endpoint.wait_idle()).await;
    }
}
