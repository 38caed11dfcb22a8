//! Copies bytes between a TCP connection and a QUIC stream, in both directions.
//!
//! **Invariant.** An end of data is passed on only if it was received. Everything else is a reset: sockets have
//! `SO_LINGER` 0 until both directions have ended, so this holds even if the process is killed. An idle
//! connection has no buffer.

use super::connections::Slot;
use bytes::{Buf as _, Bytes};
use quinn::{RecvStream, SendStream, VarInt, WriteError};
use socket2::{Domain, Protocol, SockRef, Socket, Type};
use std::cell::RefCell;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::{Shutdown, SocketAddr};
use std::pin::Pin;
use std::task::{Poll, ready};
use std::time::Duration;
use stead_proto::features::forwarding::limits::Stage;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::ReadHalf;

/// The first byte on a stream whose connection has reached the application.
pub(super) const ACCEPTED: u8 = 1;
/// Stops a stream whose receiver has closed its socket cleanly. What that has sent is still valid.
const RECEIVER_CLOSED: VarInt = VarInt::from_u32(1);
const READ_BYTES_MAX: usize = 64 * 1024;
/// More than one packet.
const BULK_BYTES_MIN: usize = 2_000;
/// Keeps the data of a slow receiver out of the kernel, where no limit of the forwarder would see it.
const UNSENT_BYTES_MAX: u32 = 128 * 1024;

thread_local! {
    static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BYTES_MAX]);
}

/// Both directions of a QUIC stream. Unlike quinn's, it is reset when dropped before its end.
pub(super) struct Stream {
    pub(super) send: SendStream,
    pub(super) receive: RecvStream,
    is_complete: bool,
}

impl From<(SendStream, RecvStream)> for Stream {
    fn from((send, receive): (SendStream, RecvStream)) -> Self {
        Self { send, receive, is_complete: false }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        if !self.is_complete {
            let _already_ended = self.send.reset(0_u8.into());
        }
    }
}

/// A socket for [`run`], bound to an address that need not be local. Accepted sockets inherit its options.
pub(super) fn socket(at: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(at), Type::STREAM.nonblocking(), Some(Protocol::TCP))?;
    // The IPv4 option sets the same flag on sockets of both families.
    socket.set_ip_transparent_v4(true)?;
    socket.set_reuse_address(true)?;
    socket.set_tcp_nodelay(true)?;
    socket.set_linger(Some(Duration::ZERO))?;
    socket.set_tcp_notsent_lowat(UNSENT_BYTES_MAX)?;
    socket.bind(&at.into())?;
    Ok(socket)
}

/// Copies until both directions have ended. The connection is reset if `may_write` denies a write to `socket`.
pub(super) async fn run(
    socket: &mut TcpStream,
    stream: &mut Stream,
    slot: &Slot,
    may_write: impl Fn() -> bool,
) {
    let (reader, writer) = socket.split();
    let sending = send(reader, &mut stream.send, slot);
    let receiving = receive(&mut stream.receive, writer.as_ref(), slot, may_write);
    stream.is_complete = tokio::select! {
        biased;
        () = slot.ended() => false,
        copied = futures_util::future::try_join(sending, receiving) => copied.is_ok(),
    };
    if stream.is_complete {
        let _already_closed = SockRef::from(&*socket).set_linger(None);
    }
}

/// The next bytes of `source`; none at its end. The buffer is borrowed only while bytes are ready.
async fn read(source: &mut (impl AsyncRead + Unpin)) -> io::Result<Bytes> {
    poll_fn(|context| {
        BUFFER.with_borrow_mut(|buffer| {
            let mut buffer = ReadBuf::new(buffer);
            ready!(Pin::new(&mut *source).poll_read(context, &mut buffer))?;
            Poll::Ready(Ok(Bytes::copy_from_slice(buffer.filled())))
        })
    })
    .await
}

async fn send(mut socket: ReadHalf<'_>, stream: &mut SendStream, slot: &Slot) -> io::Result<()> {
    loop {
        let bytes = read(&mut socket).await?;
        if bytes.is_empty() {
            stream.finish()?;
            break;
        }
        slot.passed(bytes.len());
        match slot.writing(stream.write_chunk(bytes)).await {
            Err(WriteError::Stopped(RECEIVER_CLOSED)) => break,
            written => written?,
        }
    }
    slot.reach(Stage::HalfClosed);
    Ok(())
}

async fn receive(
    stream: &mut RecvStream,
    socket: &TcpStream,
    slot: &Slot,
    may_write: impl Fn() -> bool,
) -> io::Result<()> {
    let mut bytes = Bytes::new();
    loop {
        if bytes.is_empty() {
            drop(bytes);
            bytes = read(stream).await?;
        }
        if bytes.is_empty() {
            // If this fails, the other direction gets the error too.
            let _ = SockRef::from(socket).shutdown(Shutdown::Write);
            break;
        }
        slot.writing(socket.writable()).await?;
        if !may_write() {
            return Err(ErrorKind::PermissionDenied.into());
        }
        match socket.try_write(&bytes) {
            Ok(written) => {
                bytes.advance(written);
                slot.passed(written);
                // Downloads take turns packet by packet. Letting quinn catch up first makes the next write larger.
                if (BULK_BYTES_MIN..READ_BYTES_MAX).contains(&written) {
                    tokio::task::yield_now().await;
                }
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            // Linux reports this only if the other side has ended its data before it reset the connection.
            Err(error) if error.kind() == ErrorKind::BrokenPipe => {
                let _already_ended = stream.stop(RECEIVER_CLOSED);
                break;
            }
            Err(error) => return Err(error),
        }
    }
    slot.reach(Stage::HalfClosed);
    Ok(())
}
