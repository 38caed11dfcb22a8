//! Runs the external checks of other nodes that the core requests: one connection and one answer each.
//!
//! **Invariant.** The target cannot make a check last more than five seconds or use more than a few
//! kilobytes. An SSH check may take ten seconds per address: five to connect and five to get the host key.
//! A login may take 45.
//!
//! Deliberately absent: scheduling the checks and interpreting the results (`stead_proto::mesh`).

mod certificate;
#[cfg(target_os = "linux")]
mod checks;
#[cfg(target_os = "linux")]
mod delegated;
#[cfg(target_os = "linux")]
mod front;
mod ssh;
mod ssh_login;
mod ssh_packet;

#[cfg(target_os = "linux")]
pub use checks::{check_access, run_check};
#[cfg(target_os = "linux")]
pub(crate) use delegated::answer_in_helper;

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use stead_proto::outside::{HostKey, Ssh};
use tokio::net::TcpStream;
use tokio::time::timeout;

const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the first address that shows the known key, or else the last that shows any key. `Closed` means
/// that connections were refused or timed out, and none succeeded. Unroutable addresses are ignored.
pub async fn ssh_server(at: &[SocketAddr], known: Option<HostKey>) -> (Option<Ssh>, Option<IpAddr>) {
    let (mut closed, mut open, mut shown) = (false, false, None);
    for at in at {
        match timeout(CHECK_TIMEOUT, TcpStream::connect(at)).await {
            Ok(Ok(stream)) => match timeout(CHECK_TIMEOUT, ssh::host_key(stream)).await {
                Ok(Ok(key)) => {
                    shown = Some((key, at.ip()));
                    if known.is_none_or(|known| known == key) {
                        break;
                    }
                }
                Ok(Err(error)) => {
                    open = true;
                    tracing::debug!(%at, %error, "no host key seen");
                }
                Err(_) => open = true,
            },
            Ok(Err(error)) => {
                closed |= matches!(error.kind(), ErrorKind::ConnectionRefused | ErrorKind::TimedOut)
            }
            Err(_) => closed = true,
        }
    }
    match shown {
        Some((key, at)) => (Some(Ssh::Key(key)), Some(at)),
        None => ((closed && !open).then_some(Ssh::Closed), None),
    }
}
