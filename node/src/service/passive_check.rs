//! The passive check between two probes of a healthy application: it must still listen, and accept its
//! connections.
//!
//! **Invariant.** The application sees no connection or request.

use std::fs;
use std::net::SocketAddr;

use tokio::time::Instant;

use super::dial::connect_half_open;
use crate::sock_diag::Diag;

/// Where an application was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Location {
    Port(SocketAddr),
    Socket(String),
}

/// Replaces probes until `until`.
#[derive(Debug)]
pub(super) struct PassiveCheck {
    location: Location,
    pub(super) until: Instant,
    /// `None` if the listener is not visible: it is in a container, behind a forwarded port.
    kernel: Option<Diag>,
    /// Whether the accept queue had connections at the last check.
    waited: bool,
}

impl PassiveCheck {
    pub(super) fn new(location: Location, until: Instant) -> Self {
        let kernel = match &location {
            Location::Port(at) => Diag::open().ok().and_then(|mut kernel| {
                let listens = matches!(kernel.listener(*at), Ok(Some(_)));
                listens.then_some(kernel)
            }),
            Location::Socket(_) => None,
        };
        Self { location, until, kernel, waited: false }
    }

    /// Whether the next probe can be skipped.
    pub(super) async fn passes(&mut self) -> bool {
        if Instant::now() >= self.until {
            return false;
        }
        match (&self.location, &mut self.kernel) {
            (Location::Port(at), Some(kernel)) => match kernel.listener(*at) {
                Ok(Some((waiting, _))) => {
                    let waited = std::mem::replace(&mut self.waited, waiting > 0);
                    !(waited && waiting > 0)
                }
                Ok(None) | Err(_) => false,
            },
            (Location::Port(at), None) => at.ip().is_loopback() && connect_half_open(*at, None).await.is_ok(),
            (Location::Socket(path), _) => is_listened_on(path),
        }
    }
}

/// Whether the kernel lists a listener on a Unix socket. Those in other network namespaces are not listed.
pub(super) fn is_listened_on(path: &str) -> bool {
    const ACCEPTS: &str = "00010000";
    let real = fs::canonicalize(path).unwrap_or_default();
    let listed = fs::read_to_string("/proc/net/unix").unwrap_or_default();
    let is_it = |line: &str| {
        line.split_whitespace().nth(3) == Some(ACCEPTS)
            && [Some(path), real.to_str()].into_iter().flatten().any(|path| {
                !path.is_empty() && line.strip_suffix(path).is_some_and(|before| before.ends_with(' '))
            })
    };
    listed.lines().any(is_it)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};
    use std::os::unix::net::UnixListener;
    use std::time::Duration;

    const LONG: Duration = Duration::from_secs(3_600);

    #[tokio::test]
    async fn an_application_is_asked_again_once_it_is_gone_or_lets_visitors_wait() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let at = listener.local_addr().unwrap();
        let mut passive = PassiveCheck::new(Location::Port(at), Instant::now() + LONG);
        assert!(passive.passes().await);
        let visitor = TcpStream::connect(at).unwrap();
        assert!(passive.passes().await, "one visitor may wait for a moment");
        assert!(!passive.passes().await, "the visitor still waits: the application may hang");
        listener.accept().unwrap();
        assert!(passive.passes().await);
        drop((listener, visitor));
        assert!(!passive.passes().await);
        assert!(!PassiveCheck::new(Location::Port(at), Instant::now()).passes().await);
    }

    #[tokio::test]
    async fn a_unix_socket_passes_while_it_has_a_listener() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("app.sock").to_str().unwrap().to_string();
        let listener = UnixListener::bind(&path).unwrap();
        let mut passive = PassiveCheck::new(Location::Socket(path.clone()), Instant::now() + LONG);
        assert!(passive.passes().await && !is_listened_on("app.sock"));
        drop(listener);
        assert!(!passive.passes().await && fs::exists(path).unwrap());
    }
}
