//! Serves `/metrics` over HTTP to a collector on the same machine.
//!
//! **Invariant.** At most [`CLIENTS_MAX`] clients at once, each limited to [`CLIENT_TIME_MAX`].
//! The server never exits and nothing waits for it, so a port conflict affects only
//! metrics.
//!
//! Deliberately absent: TLS and passwords. The configuration therefore allows only loopback addresses.

use crate::base::http_request::Head;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

const CLIENTS_MAX: usize = 8;
const CLIENT_TIME_MAX: Duration = Duration::from_secs(5);
/// The retry interval after a failed bind or accept.
const AGAIN: Duration = Duration::from_secs(10);

/// Answers each request with the result of `metrics`, or with status 503 if that is `None`.
pub async fn serve<F: Future<Output = Option<String>> + Send + 'static>(
    listen: SocketAddr,
    metrics: impl Fn() -> F + Clone + Send + 'static,
) {
    serve_on(bound(listen).await, metrics).await;
}

async fn serve_on<F: Future<Output = Option<String>> + Send + 'static>(
    listener: TcpListener,
    metrics: impl Fn() -> F + Clone + Send + 'static,
) {
    let room = Arc::new(Semaphore::new(CLIENTS_MAX));
    loop {
        let Ok(permit) = room.clone().acquire_owned().await else { return };
        match listener.accept().await {
            Ok((stream, _)) => {
                let metrics = metrics.clone();
                tokio::spawn(async move {
                    let answered = timeout(CLIENT_TIME_MAX, handle_connection(stream, metrics)).await;
                    if let Ok(Err(error)) = answered {
                        tracing::debug!(%error, "a metrics request failed");
                    }
                    drop(permit);
                });
            }
            Err(error) => {
                tracing::debug!(%error, "cannot accept a metrics connection");
                sleep(AGAIN).await;
            }
        }
    }
}

async fn bound(listen: SocketAddr) -> TcpListener {
    let mut told = false;
    loop {
        match TcpListener::bind(listen).await {
            Ok(listener) => return listener,
            Err(error) if !told => {
                tracing::warn!(%listen, %error, "cannot serve metrics: is the port of `[metrics] listen` in use?");
                told = true;
            }
            Err(_) => {}
        }
        sleep(AGAIN).await;
    }
}

async fn handle_connection<F: Future<Output = Option<String>>>(
    mut stream: TcpStream,
    metrics: impl Fn() -> F,
) -> io::Result<()> {
    let Some(head) = Head::read(&mut stream).await? else { return Ok(()) };
    let (status, body) = if !head.is_get() || head.path() != "/metrics" {
        ("404 Not Found", "the metrics are at /metrics\n".into())
    } else if let Some(text) = metrics().await {
        ("200 OK", text)
    } else {
        ("503 Service Unavailable", "the agent is busy: try again\n".into())
    };
    let length = body.len();
    let answer = format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain; version=0.0.4; charset=utf-8\r\nContent-Length: {length}\r\n\
         Connection: close\r\n\r\n{body}"
    );
    stream.write_all(answer.as_bytes()).await?;
    stream.shutdown().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::http_request::HEAD_BYTES_MAX;
    use tokio::io::AsyncReadExt as _;

    async fn answer(listen: SocketAddr, request: &str) -> String {
        let mut stream = TcpStream::connect(listen).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).await.unwrap();
        text
    }

    #[tokio::test]
    async fn only_get_metrics_returns_the_metrics() {
        let listener = bound("127.0.0.1:0".parse().unwrap()).await;
        let listen = listener.local_addr().unwrap();
        tokio::spawn(serve_on(listener, || async { Some("stead_x 1\n".to_string()) }));
        let metrics = answer(listen, "GET /metrics HTTP/1.1\r\nHost: a\r\n\r\n").await;
        assert!(
            metrics.starts_with("HTTP/1.1 200 OK\r\n") && metrics.ends_with("\r\n\r\nstead_x 1\n"),
            "{metrics}"
        );
        for other in
            ["GET / HTTP/1.1\r\n\r\n", "POST /metrics HTTP/1.1\r\n\r\n", "GET /metrics.old HTTP/1.1\r\n\r\n"]
        {
            assert!(answer(listen, other).await.starts_with("HTTP/1.1 404 "), "{other}");
        }
        assert!(answer(listen, &"x".repeat(HEAD_BYTES_MAX)).await.starts_with("HTTP/1.1 404 "));
    }
}
