//! One GET over HTTP/1.1 on a fresh connection, of which little more than the status is read.
//!
//! **Invariant.** What the application sends costs at most [`LINES_MAX`] lines of [`LINE_BYTES_MAX`] and no parsing beyond
//! their beginning. Time is bounded by the caller.

use std::io;
use stead_proto::health::Probed;
use stead_proto::service::StatusRange;
use stead_proto::site::answers::{Head, UNAVAILABLE};
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};

/// Fits a typical response, so that closing the connection sends no reset.
const READ_BYTES: usize = 4_096;
/// Lines before the final status: interim answers such as `103 Early Hints` have headers of their own.
const LINES_MAX: usize = 256;
const LINE_BYTES_MAX: u64 = 16 * 1024;
/// The record type of a TLS alert, which a TLS server sends in reply to plain text.
const TLS_ALERT: u8 = 21;

/// The request for `path`. Both arguments are validated and contain no line break.
pub(crate) fn request(path: &str, host: Option<&str>) -> String {
    let host = host.unwrap_or("localhost");
    format!(
        "GET {path} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: stead-check\r\nAccept: */*\r\nConnection: close\r\n\r\n"
    )
}

/// That of a page that no site has, and so no cache.
pub(crate) fn stray_path() -> String {
    format!("/stead-check-{:016x}", crate::base::random::number())
}

/// Sends `request` and returns the final status line, which may be incomplete.
pub(crate) async fn status_line(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: &str,
) -> io::Result<Vec<u8>> {
    exchange(&mut BufReader::with_capacity(READ_BYTES, stream), request).await
}

/// The same, but reads on where the meaning of the status depends on a header. Without a status, it says what came instead.
pub(super) async fn head(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: &str,
) -> io::Result<Result<Head, Probed>> {
    let mut stream = BufReader::with_capacity(READ_BYTES, stream);
    let line = exchange(&mut stream, request).await?;
    let Some(status) = status(&line) else { return Ok(Err(evaluate(&line, StatusRange::default()))) };
    let has_retry_after = status == UNAVAILABLE && has_retry_after(&mut stream).await;
    Ok(Ok(Head { status, has_retry_after }))
}

async fn has_retry_after(stream: &mut BufReader<impl AsyncRead + Unpin>) -> bool {
    for _ in 0..LINES_MAX {
        let mut line = Vec::new();
        let read = (&mut *stream).take(LINE_BYTES_MAX).read_until(b'\n', &mut line).await;
        if read.is_err() || line.trim_ascii().is_empty() {
            return false;
        }
        if line.to_ascii_lowercase().starts_with(b"retry-after:") {
            return true;
        }
    }
    false
}

async fn exchange(
    stream: &mut BufReader<impl AsyncRead + AsyncWrite + Unpin>,
    request: &str,
) -> io::Result<Vec<u8>> {
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let mut is_interim = false;
    for _ in 0..LINES_MAX {
        let mut line = Vec::new();
        (&mut *stream).take(LINE_BYTES_MAX).read_until(b'\n', &mut line).await?;
        let is_blank = line.trim_ascii().is_empty();
        if line.is_empty() || !(is_interim || is_blank || status(&line).is_some_and(is_interim_status)) {
            return Ok(line);
        }
        // An empty line ends the headers of an interim answer.
        is_interim = !is_blank;
    }
    Ok(Vec::new())
}

/// Evaluates a status line.
pub(crate) fn evaluate(line: &[u8], expect: StatusRange) -> Probed {
    if line.is_empty() {
        return Probed::Bad("closed the connection without an answer".into());
    }
    match status(line) {
        Some(status) => evaluate_status(status, expect),
        None if line.first() == Some(&TLS_ALERT) => {
            Probed::Bad("the application speaks TLS: write https:// in its check".into())
        }
        None => Probed::Bad("the answer is not HTTP: is this the right port?".into()),
    }
}

pub(super) fn evaluate_status(status: u16, expect: StatusRange) -> Probed {
    if expect.contains(status) {
        return Probed::Ok;
    }
    Probed::Bad(format!("status {status}, expected {} to {}", expect.from, expect.to))
}

/// Whether another status follows (RFC 9110 §15.2); after 101 none does.
const fn is_interim_status(status: u16) -> bool {
    status < 200 && status != 101
}

/// The status in `HTTP/1.x SSS …` (RFC 9112 §4), read as leniently as curl does.
pub(crate) fn status(line: &[u8]) -> Option<u16> {
    let line = line.trim_ascii();
    let (protocol, rest) = line.split_at(line.iter().position(u8::is_ascii_whitespace)?);
    let version = protocol.split_at_checked(5).filter(|(name, _)| name.eq_ignore_ascii_case(b"HTTP/"))?.1;
    let is_version = version.first().is_some_and(u8::is_ascii_digit);
    let digits = rest.trim_ascii_start().split(u8::is_ascii_whitespace).next()?;
    let is_status = is_version && digits.len() == 3 && digits.iter().all(u8::is_ascii_digit);
    std::str::from_utf8(digits).ok().filter(|_| is_status)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_request_is_what_a_proxy_expects() {
        assert_eq!(
            request("/health?deep=1", Some("shop.example")),
            "GET /health?deep=1 HTTP/1.1\r\nHost: shop.example\r\nUser-Agent: stead-check\r\nAccept: */*\r\n\
             Connection: close\r\n\r\n"
        );
    }

    #[test]
    fn only_a_status_in_the_range_is_a_success() {
        let range = StatusRange::default();
        let good = [
            "HTTP/1.1 200 OK\r\n",
            "HTTP/1.0 399\r\n",
            "HTTP/1.1 204",
            "http/1.1  200 OK\n",
            "HTTP/2 200\r\n",
        ];
        for line in good {
            assert_eq!(evaluate(line.as_bytes(), range), Probed::Ok, "{line:?}");
        }
        let bad = |line: &[u8], word: &str| {
            let judged = evaluate(line, range);
            std::assert_matches!(&judged, Probed::Bad(text) if text.contains(word));
        };
        bad(b"HTTP/1.1 503 Service Unavailable\r\n", "status 503");
        bad(b"HTTP/1.1 2000 OK\r\n", "not HTTP");
        bad(b"SSH-2.0-OpenSSH\r\n", "not HTTP");
        bad(b"HTTP/1.1 +20 x\r\n", "not HTTP");
        bad(b"HTTP/1.1\r\n", "not HTTP");
        bad(&[TLS_ALERT, 3, 3, 0, 2, 2, 70], "https://");
        bad(b"", "without an answer");
    }

    /// The status line read from a response that arrives in chunks of `piece` bytes.
    async fn found(answer: &[u8], piece: usize) -> String {
        let (here, mut there) = tokio::io::duplex(1 << 20);
        let answer = answer.to_vec();
        let application = async move {
            for piece in answer.chunks(piece) {
                // The client stops reading once it has the status.
                if there.write_all(piece).await.is_err() {
                    return;
                }
                tokio::task::yield_now().await;
            }
        };
        let (line, ()) = tokio::join!(status_line(here, "GET"), application);
        String::from_utf8(line.unwrap()).unwrap()
    }

    #[tokio::test]
    async fn the_final_status_counts_however_it_comes() {
        let hints = "HTTP/1.1 103 Early Hints\r\nLink: </a.css>\r\n\r\n";
        for (answer, line) in [
            ("HTTP/1.1 200 OK\r\n\r\nhello".to_string(), "HTTP/1.1 200 OK\r\n"),
            (format!("{hints}HTTP/1.1 200 OK\r\n\r\n"), "HTTP/1.1 200 OK\r\n"),
            (format!("HTTP/1.1 100 Continue\n\n{hints}{hints}HTTP/1.1 404 No\n\n"), "HTTP/1.1 404 No\n"),
            ("HTTP/1.1 101 Switching\r\n\r\nHTTP/1.1 200 OK\r\n".into(), "HTTP/1.1 101 Switching\r\n"),
            ("\r\nHTTP/1.1 200 OK\r\n".into(), "HTTP/1.1 200 OK\r\n"),
            (hints.into(), ""),
            (hints.repeat(1_000), ""),
            (String::new(), ""),
        ] {
            for piece in [1, 7, 100_000] {
                assert_eq!(found(answer.as_bytes(), piece).await, line, "{answer:?}");
            }
        }
    }
}
