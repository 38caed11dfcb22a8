//! The channel between agent and forwarder: a Unix socket with frames that start with their length.
//!
//! The forwarder first names its build. It then answers each table with its activity.

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::fs::{self, Permissions};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use stead_proto::codec;
use stead_proto::id::NodeId;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};

const SOCKET_NAME: &str = "forwarder.sock";

/// What a forwarder gets at its start, from an agent of the same build.
#[derive(Serialize, Deserialize)]
pub(crate) struct Setup {
    pub(crate) me: NodeId,
    /// The secret of the forwarder's own key.
    pub(crate) seed: [u8; 32],
    /// Its UDP address. The kernel hands it visitors at the same TCP port on loopback.
    pub(crate) listen: SocketAddr,
    pub(crate) run_dir: PathBuf,
    /// Differs if the program or these settings differ.
    pub(crate) build: String,
}

/// Call this only with the UDP port bound, which shows that no other forwarder uses the socket.
pub(super) fn listen(run_dir: &Path) -> io::Result<UnixListener> {
    let path = run_dir.join(SOCKET_NAME);
    let _ = fs::remove_file(&path);
    let listener = UnixListener::bind(&path)?;
    fs::set_permissions(path, Permissions::from_mode(0o600))?;
    Ok(listener)
}

pub(crate) async fn connect(run_dir: &Path) -> io::Result<UnixStream> {
    UnixStream::connect(run_dir.join(SOCKET_NAME)).await
}

pub(crate) async fn write(stream: &mut UnixStream, value: &impl Serialize) -> io::Result<()> {
    let frame = codec::encode(value, u16::MAX.into()).map_err(io::Error::other)?;
    let length = u16::try_from(frame.len()).map_err(io::Error::other)?;
    stream.write_all(&[length.to_be_bytes().as_slice(), &frame].concat()).await
}

pub(crate) async fn read<T: DeserializeOwned>(stream: &mut UnixStream) -> io::Result<T> {
    let mut frame = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut frame).await?;
    codec::decode(&frame, u16::MAX.into()).map_err(io::Error::other)
}
