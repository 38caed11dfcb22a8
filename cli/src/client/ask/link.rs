//! A connection to one agent: over QUIC with the operator's key, or over the agent's local socket.
//!
//! A frame on the socket is a little-endian `u32` length followed by that many encoded bytes.

use super::MeshAccess;
use crate::context::{Contact, contact_of};
use futures_util::future::select_ok;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use stead_node::base::identity::Identity;
use stead_node::transport::{AdminClient, ClientError};
use stead_proto::admin::{Answer, Request};
use stead_proto::codec::{self, CodecError};
use stead_proto::id::{ClusterId, NodeId};
use stead_proto::limits::ADMIN_FRAME_BYTES_MAX;
use stead_proto::roster::Member;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Long enough to send the close frame. If it is lost, the peer times out.
const CLOSE_WITHIN: Duration = Duration::from_millis(5);
/// The maximum number of addresses used per host name.
const LOOKED_UP_MAX: usize = 8;

#[derive(Debug, thiserror::Error)]
pub(crate) enum LinkError {
    #[error("cannot resolve {address}: {source}; check the name, or put the IP address in the context file")]
    Lookup { address: String, source: io::Error },
    #[error("no known address: add one to this node's [[node]] section in the context file")]
    NoAddress,
    /// The request was not sent.
    #[error(transparent)]
    Connect(ClientError),
    /// The request may have arrived.
    #[error(transparent)]
    Request(ClientError),
    /// The socket is missing or access was denied. The request was not sent.
    #[error("{path}: {source}; is the agent running (`systemctl status stead`), and are you root?")]
    Socket { path: PathBuf, source: io::Error },
    /// The socket broke. The request may have arrived.
    #[error("the agent closed the connection: {0}; see its log (`journalctl -u stead`)")]
    HungUp(#[source] io::Error),
    /// Timeout. The request may have arrived.
    #[error("no answer within {} ms", .0.as_millis())]
    Late(Duration),
    /// The peer has an incompatible version, or is not an agent.
    #[error("unreadable answer: {0}")]
    Codec(#[from] CodecError),
}

impl LinkError {
    /// Whether the agent may have acted on the request.
    pub(crate) const fn may_have_arrived(&self) -> bool {
        match self {
            Self::Lookup { .. } | Self::NoAddress | Self::Connect(_) | Self::Socket { .. } => false,
            Self::Request(_) | Self::HungUp(_) | Self::Late(_) | Self::Codec(_) => true,
        }
    }
}

#[derive(Debug)]
pub(crate) enum Link {
    Quic(AdminClient),
    Socket(Mutex<UnixStream>),
}

impl Link {
    /// Connects to `node` at its addresses in the context, or else in the roster. A local socket always
    /// connects to the local agent, regardless of `node`.
    pub(crate) async fn to_node(
        access: &MeshAccess,
        node: NodeId,
        members: &BTreeMap<NodeId, Member>,
        deadline: Duration,
    ) -> Result<Self, LinkError> {
        match access {
            MeshAccess::Socket(path) => Self::to_socket(path).await,
            MeshAccess::Network { context, operator } => {
                let known = context.nodes.iter().find(|contact| contact.id == node).cloned();
                let contact =
                    known.or_else(|| members.get(&node).map(contact_of)).ok_or(LinkError::NoAddress)?;
                Self::to(&contact, context.cluster, operator, deadline).await
            }
        }
    }

    /// Tries all addresses of a node in parallel and uses the first that answers.
    pub(crate) async fn to(
        contact: &Contact,
        cluster: ClusterId,
        operator: &Identity,
        deadline: Duration,
    ) -> Result<Self, LinkError> {
        let (addresses, failure) = look_up(&contact.addresses, deadline).await;
        if addresses.is_empty() {
            return Err(failure);
        }
        let connect =
            |address| Box::pin(AdminClient::connect(operator, cluster, contact.key, address, deadline));
        let (client, _) = select_ok(addresses.into_iter().map(connect)).await.map_err(LinkError::Connect)?;
        Ok(Self::Quic(client))
    }

    pub(crate) async fn to_socket(path: &Path) -> Result<Self, LinkError> {
        let stream = UnixStream::connect(path).await;
        let stream = stream.map_err(|source| LinkError::Socket { path: path.into(), source })?;
        Ok(Self::Socket(Mutex::new(stream)))
    }

    /// Sends a request and waits up to `deadline`. For an agent of an older release, retries in older wire
    /// versions.
    pub(crate) async fn ask(&self, request: &Request, deadline: Duration) -> Result<Answer, LinkError> {
        let mut frames = request.frames()?.into_iter();
        loop {
            let frame = frames.next().ok_or(CodecError::Malformed)?;
            let answer = self.exchange(frame, deadline).await?;
            if !answer.is_of_older_release() || frames.len() == 0 {
                return Ok(answer);
            }
        }
    }

    async fn exchange(&self, frame: Vec<u8>, deadline: Duration) -> Result<Answer, LinkError> {
        let answer = match self {
            Self::Quic(client) => client.request(frame.into(), deadline).await.map_err(LinkError::Request)?,
            Self::Socket(stream) => {
                let mut stream = stream.lock().await;
                let answer = timeout(deadline, exchange(&mut stream, &frame)).await;
                answer.map_err(|_| LinkError::Late(deadline))?.map_err(LinkError::HungUp)?
            }
        };
        Ok(codec::decode(&answer, ADMIN_FRAME_BYTES_MAX)?)
    }

    /// Frees the agent's connection slot.
    pub(crate) async fn close(self) {
        match self {
            Self::Quic(client) => client.close(CLOSE_WITHIN).await,
            Self::Socket(_) => {}
        }
    }
}

/// Resolves `texts`. Also returns the error to report if no address was found.
async fn look_up(texts: &[String], deadline: Duration) -> (Vec<SocketAddr>, LinkError) {
    let mut tasks = JoinSet::new();
    for text in texts.iter().cloned() {
        tasks.spawn(async move {
            let found = timeout(deadline, tokio::net::lookup_host(text.clone())).await;
            let found = found.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
            found.map(|all| all.take(LOOKED_UP_MAX).collect::<Vec<_>>()).map_err(|source| (text, source))
        });
    }
    let (mut addresses, mut failure) = (Vec::new(), LinkError::NoAddress);
    for found in tasks.join_all().await {
        match found {
            Ok(found) => addresses.extend(found),
            Err((address, source)) => failure = LinkError::Lookup { address, source },
        }
    }
    (addresses, failure)
}

async fn exchange(stream: &mut UnixStream, frame: &[u8]) -> io::Result<Vec<u8>> {
    let length = u32::try_from(frame.len()).map_err(io::Error::other)?;
    stream.write_all(&length.to_le_bytes()).await?;
    stream.write_all(frame).await?;
    let mut length = [0; 4];
    stream.read_exact(&mut length).await?;
    let length = usize::try_from(u32::from_le_bytes(length)).map_err(io::Error::other)?;
    if length > ADMIN_FRAME_BYTES_MAX {
        return Err(io::Error::other("the answer exceeds the size limit"));
    }
    let mut answer = vec![0; length];
    stream.read_exact(&mut answer).await?;
    Ok(answer)
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_proto::codec::VERSION;
    use stead_proto::command::Refusal;
    use tokio::net::UnixListener;

    /// A mock agent that reads versions up to `version_max`. Answers one request and returns the versions
    /// that the client tried.
    async fn agent(listener: UnixListener, version_max: u8) -> Vec<u8> {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut asked_in = Vec::new();
        loop {
            let mut length = [0; 4];
            stream.read_exact(&mut length).await.unwrap();
            let mut frame = vec![0; usize::try_from(u32::from_le_bytes(length)).unwrap()];
            stream.read_exact(&mut frame).await.unwrap();
            assert_eq!(codec::decode::<Request>(&frame, 1_000).unwrap(), Request::StatusOf(NodeId(3)));
            asked_in.push(frame[0]);
            let is_readable = frame[0] <= version_max;
            let why = format!("unreadable request: {}", CodecError::Version(frame[0]));
            let refusal = Answer::Unavailable { why, unknown: false };
            let answer = if is_readable { Answer::Refused(Refusal::Replayed) } else { refusal };
            let answer = codec::encode(&answer, 1_000).unwrap();
            stream.write_all(&u32::try_from(answer.len()).unwrap().to_le_bytes()).await.unwrap();
            stream.write_all(&answer).await.unwrap();
            if is_readable {
                return asked_in;
            }
        }
    }

    #[tokio::test]
    async fn an_agent_is_asked_in_the_newest_version_that_it_reads() {
        for version_max in 1..=VERSION {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("agent.sock");
            let agent = tokio::spawn(agent(UnixListener::bind(&path).unwrap(), version_max));
            let link = Link::to_socket(&path).await.unwrap();
            let answer = link.ask(&Request::StatusOf(NodeId(3)), Duration::from_secs(5)).await.unwrap();
            assert_eq!(answer, Answer::Refused(Refusal::Replayed));
            assert_eq!(agent.await.unwrap(), (version_max..=VERSION).rev().collect::<Vec<_>>());
        }
    }

    #[tokio::test]
    async fn a_missing_socket_says_what_to_look_at() {
        let error = Link::to_socket(Path::new("/nowhere/agent.sock")).await.unwrap_err();
        assert!(!error.may_have_arrived());
        assert!(error.to_string().contains("systemctl status stead"), "{error}");
    }
}
