//! The channel between the agent and a companion: a Unix socket with frames that start with their length.
//!
//! The companion first names its build. It then answers each table with its activity.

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

/// What a companion gets at its start, from an agent of the same build.
#[derive(Serialize, Deserialize)]
pub(crate) struct Setup {
    pub(crate) me: NodeId,
    /// The secret of its own key.
    pub(crate) seed: [u8; 32],
    /// Its UDP address.
    pub(crate) listen: SocketAddr,
    pub(crate) run_dir: PathBuf,
    /// Differs if the program or these settings differ.
    pub(crate) build: String,
}

/// Call this only with the UDP port bound, which shows that no other companion uses the socket.
pub(super) fn listen(run_dir: &Path, name: &str) -> io::Result<UnixListener> {
    let listener = bind(run_dir, name)?;
    listener.set_nonblocking(true).and_then(|()| UnixListener::from_std(listener))
}

pub(super) fn bind(run_dir: &Path, name: &str) -> io::Result<std::os::unix::net::UnixListener> {
    let path = path(run_dir, name);
    let _ = fs::remove_file(&path);
    let listener = std::os::unix::net::UnixListener::bind(&path)?;
    fs::set_permissions(path, Permissions::from_mode(0o600))?;
    Ok(listener)
}

pub(super) fn path(run_dir: &Path, name: &str) -> PathBuf {
    run_dir.join(format!("{name}.sock"))
}

pub(super) async fn write(stream: &mut UnixStream, value: &impl Serialize) -> io::Result<()> {
    let frame = codec::encode(value, u16::MAX.into()).map_err(io::Error::other)?;
    let length = u16::try_from(frame.len()).map_err(io::Error::other)?;
    stream.write_all(&[length.to_be_bytes().as_slice(), &frame].concat()).await
}

pub(super) async fn read<T: DeserializeOwned>(stream: &mut UnixStream) -> io::Result<T> {
    let mut frame = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut frame).await?;
    codec::decode(&frame, u16::MAX.into()).map_err(io::Error::other)
}
