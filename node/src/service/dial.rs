//! TCP connections to applications: full ones for requests, half-open ones to test for a listener.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use rustix::net::sockopt::set_tcp_quickack;
use socket2::SockRef;
use tokio::net::{TcpSocket, TcpStream};

use crate::kernel::divert::CHECK_MSS;

/// Connects, from an address of this server if one is given.
pub(crate) async fn connect(at: SocketAddr, from: Option<IpAddr>) -> io::Result<TcpStream> {
    socket(at, from)?.connect(at).await
}

/// Tests for a listener, aborting the handshake before its final ACK so that the application sees no
/// connection. Databases block clients that open many empty connections.
pub(crate) async fn connect_half_open(at: SocketAddr, from: Option<IpAddr>) -> io::Result<()> {
    let socket = socket(at, from)?;
    // Delay the final ACK (tcp(7)); closing at once then sends a reset instead.
    set_tcp_quickack(&socket, false)?;
    SockRef::from(&socket).set_linger(Some(Duration::ZERO))?;
    socket.connect(at).await.map(drop)
}

fn socket(at: SocketAddr, from: Option<IpAddr>) -> io::Result<TcpSocket> {
    let socket = if at.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if !at.ip().is_loopback() {
        // Otherwise another server would forward the check like a visitor.
        SockRef::from(&socket).set_tcp_mss(CHECK_MSS)?;
    }
    if let Some(from) = from {
        socket.bind(SocketAddr::new(from, 0))?;
    }
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[tokio::test]
    async fn a_half_open_probe_creates_no_connection() {
        for listen in ["127.0.0.1:0", "[::1]:0"] {
            let listener = TcpListener::bind(listen).unwrap();
            listener.set_nonblocking(true).unwrap();
            let at = listener.local_addr().unwrap();
            for _ in 0..20 {
                connect_half_open(at, None).await.unwrap();
            }
            let visitor = connect(at, None).await.unwrap().local_addr().unwrap();
            // Connections are accepted in order of arrival.
            assert_eq!(listener.accept().unwrap().1, visitor);
            assert_eq!(listener.accept().unwrap_err().kind(), io::ErrorKind::WouldBlock);
            drop(listener);
            assert_eq!(
                connect_half_open(at, None).await.unwrap_err().kind(),
                io::ErrorKind::ConnectionRefused
            );
        }
    }
}
