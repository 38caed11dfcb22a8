//! Freezes the jobs for a snapshot. The guard does that, for as long as the agent keeps a connection open.
//!
//! **Invariant.** No pause outlasts [`PAUSE_MAX`], whatever the agent does. If the guard dies, they are thawed after it.

use std::fs;
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixListener;
use tokio::time::{sleep, timeout};

use super::cgroups::{self, Freeze};
use super::place::{Place, remove};

/// Less than a health check waits by default.
pub(crate) const PAUSE_MAX: Duration = Duration::from_millis(250);
const SOCKET: &str = "pause";

/// The jobs stand still until the result is dropped.
pub(super) fn request(place: &Place) -> io::Result<UnixStream> {
    let mut stream = UnixStream::connect(place.0.join(SOCKET))?;
    stream.set_read_timeout(Some(PAUSE_MAX))?;
    stream.read_exact(&mut [0])?;
    Ok(stream)
}

/// Ends only if the socket fails.
pub(super) async fn serve(place: &Place) -> io::Result<()> {
    let path = place.0.join(SOCKET);
    remove(&path)?;
    let listener = UnixListener::bind(&path)?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
    loop {
        let (mut stream, _) = listener.accept().await?;
        let pause = async {
            let groups = Freeze::ForSnapshot.begin(place)?;
            if groups.is_empty() {
                return Err(io::ErrorKind::Unsupported.into());
            }
            while !cgroups::are_frozen(&groups) {
                sleep(Duration::from_millis(1)).await;
            }
            stream.write_all(&[0]).await?;
            stream.read(&mut [0]).await
        };
        // The agent sees the closed connection, and reports that.
        let _ = timeout(PAUSE_MAX, pause).await;
        Freeze::ForSnapshot.end(place);
    }
}
