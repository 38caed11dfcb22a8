//! Answers every HTTP request on one listening socket with prepared bytes.
//!
//! **Invariant.** A client costs at most one task, 10 KiB, the buffers of TLS and [`CLIENT_TIME_MAX`]. At
//! [`CLIENTS_MAX`] the oldest client is evicted: real visitors send their request at once, so the oldest is the
//! most likely attacker.
//!
//! Deliberately absent: keep-alive, and request bodies.

use super::page::Responses;
use super::tls::TlsKeys;
use crate::base::http_request::Head;
use socket2::SockRef;
use std::collections::VecDeque;
use std::io;
use std::net::Shutdown;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

/// Clients that are connected at the same time.
pub const CLIENTS_MAX: usize = 256;
/// How long one client may take altogether.
pub const CLIENT_TIME_MAX: Duration = Duration::from_secs(5);

/// Limits on reading after the response. Closing with unread input would reset the connection and could
/// discard the response.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(1);
const DRAIN_BYTES_MAX: usize = 64 * 1024;
/// Avoids a busy loop when `accept` fails for lack of descriptors.
const ACCEPT_AGAIN: Duration = Duration::from_millis(50);
const CHUNK_BYTES: usize = 1_024;
/// The first byte of a TLS connection.
const HANDSHAKE: u8 = 0x16;

/// A socket that stops listening when it is dropped. Closing it is not enough: a process that is just being
/// started has a copy of its descriptor for a moment, and would keep the port.
#[derive(Debug)]
pub(super) struct Listener(TcpListener);

impl Listener {
    /// `socket` listens and does not block.
    pub(super) fn new(socket: std::net::TcpListener) -> io::Result<Self> {
        TcpListener::from_std(socket).map(Self)
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        if let Err(error) = SockRef::from(&self.0).shutdown(Shutdown::Both) {
            tracing::debug!(%error, "cannot shut the listening socket down before closing it");
        }
    }
}

/// Serves until it is dropped, which also ends every connection.
pub(super) async fn serve(
    listener: Listener,
    keys: TlsKeys,
    responses: watch::Receiver<Arc<Responses>>,
    served: Arc<AtomicU64>,
) {
    let acceptor = keys.acceptor();
    let mut clients = JoinSet::new();
    let mut by_age: VecDeque<AbortHandle> = VecDeque::new();
    loop {
        let stream = match listener.0.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::debug!(%error, "cannot accept a visitor");
                sleep(ACCEPT_AGAIN).await;
                continue;
            }
        };
        while clients.try_join_next().is_some() {}
        by_age.retain(|client| !client.is_finished());
        if by_age.len() >= CLIENTS_MAX {
            by_age.pop_front().inspect(AbortHandle::abort);
        }
        let (tls, answer, served) =
            ((!keys.is_empty()).then(|| acceptor.clone()), responses.borrow().clone(), served.clone());
        by_age.push_back(clients.spawn(async move {
            if let Ok(Ok(true)) = timeout(CLIENT_TIME_MAX, visit(stream, tls, &answer)).await {
                served.fetch_add(1, Ordering::Relaxed);
            }
        }));
    }
}

/// Whether the answer was sent.
async fn visit(stream: TcpStream, tls: Option<TlsAcceptor>, answer: &Responses) -> io::Result<bool> {
    let mut first = [0];
    match tls {
        Some(tls) if stream.peek(&mut first).await? == 1 && first == [HANDSHAKE] => {
            // Boxed, so that a plain client does not pay for the state of TLS.
            Box::pin(async { respond(tls.accept(stream).await?, answer).await }).await
        }
        Some(_) | None => respond(stream, answer).await,
    }
}

async fn respond(mut stream: impl AsyncRead + AsyncWrite + Unpin, answer: &Responses) -> io::Result<bool> {
    let Some(head) = Head::read(&mut stream).await? else { return Ok(false) };
    let answer = answer.to(&head);
    stream.write_all(if head.is_head() { answer.head() } else { answer.whole() }).await?;
    stream.shutdown().await?;
    let _ = timeout(DRAIN_TIME_MAX, drain(&mut stream)).await;
    Ok(true)
}

async fn drain(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<()> {
    let (mut drained, mut chunk) = (0, [0; CHUNK_BYTES]);
    while drained < DRAIN_BYTES_MAX {
        match stream.read(&mut chunk).await? {
            0 => return Ok(()),
            bytes => drained += bytes,
        }
    }
    Ok(())
}
