//! The local admin socket, on which root can read the status without a key.
//!
//! A frame is a little-endian `u32` length followed by the encoded message. Each request gets one answer.
//! Only the file's owner can connect, and operator commands still need a signature.

use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use stead_proto::admin::{Answer, Request};
use stead_proto::codec::{self, versions::MeshVersion};
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Semaphore;

use super::{Admin, Requester};

/// The socket's file name in the run directory.
pub const SOCKET_NAME: &str = "agent.sock";
const CLIENTS_MAX: usize = 16;
/// The timeout for reading a request or writing an answer.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(5);

/// Creates the socket, replacing a stale one.
///
/// # Errors
/// The path and the I/O error; `AddrInUse` if another agent is listening.
pub(crate) fn bind(run_dir: &Path) -> Result<UnixListener, (PathBuf, io::Error)> {
    let path = run_dir.join(SOCKET_NAME);
    let make = || {
        if std::os::unix::net::UnixStream::connect(&path).is_ok() {
            let why = "another agent is using this socket: stop it first, or give this one its own `run` \
                 directory";
            return Err(io::Error::new(io::ErrorKind::AddrInUse, why));
        }
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
        let listener = UnixListener::bind(&path)?;
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600))?;
        Ok(listener)
    };
    make().map_err(|error| (path.clone(), error))
}

/// Serves until the agent ends.
pub(crate) async fn serve(listener: UnixListener, admin: Admin) {
    let room = std::sync::Arc::new(Semaphore::new(CLIENTS_MAX));
    loop {
        let Ok(permit) = room.clone().acquire_owned().await else { return };
        match listener.accept().await {
            Ok((stream, _)) => {
                let admin = admin.clone();
                tokio::spawn(async move {
                    if let Err(error) = handle_connection(stream, &admin).await {
                        tracing::debug!(%error, "a request on the local socket failed");
                    }
                    drop(permit);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept on the local socket");
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
    }
}

async fn handle_connection(mut stream: UnixStream, admin: &Admin) -> io::Result<()> {
    loop {
        let Some(request_frame) = with_timeout(read_frame(&mut stream)).await? else { return Ok(()) };
        let answer = match codec::decode::<Request>(&request_frame, COMMAND_FRAME_BYTES_MAX) {
            Ok(request) => admin.answer(Requester::Operator, request).await,
            Err(error) => Answer::Unavailable { why: format!("unreadable request: {error}"), unknown: false },
        };
        let bytes = answer.encode_for(MeshVersion::of(&request_frame)).map_err(io::Error::other)?;
        let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
        with_timeout(async {
            stream.write_all(&length.to_le_bytes()).await?;
            stream.write_all(&bytes).await
        })
        .await?;
    }
}

async fn read_frame(stream: &mut UnixStream) -> io::Result<Option<Vec<u8>>> {
    let mut length = [0; 4];
    match stream.read_exact(&mut length).await {
        Ok(_) => {}
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        Err(error) => return Err(error),
    }
    let length = usize::try_from(u32::from_le_bytes(length)).map_err(io::Error::other)?;
    if length > COMMAND_FRAME_BYTES_MAX {
        return Err(io::Error::other("the request is too long"));
    }
    let mut frame = vec![0; length];
    stream.read_exact(&mut frame).await?;
    Ok(Some(frame))
}

async fn with_timeout<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(CLIENT_TIMEOUT, work).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}
