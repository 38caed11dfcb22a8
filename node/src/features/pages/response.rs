//! One `GET` on a new connection, and what is compared of its response.
//!
//! **Invariant.** At most [`BYTES_MAX`] are read. The caller limits the time.

use httparse::Status;
use stead_proto::features::pages::fetch::Response;
use stead_proto::features::pages::look::title_in;
use stead_proto::features::pages::problem::Problem;
use stead_proto::features::pages::spec::Page;
use stead_proto::site::answers::CERTIFICATE_REQUIRED;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use crate::service::tls;

/// All larger pages count as equally large.
pub(super) const BYTES_MAX: usize = 1 << 20;
const HEADERS_MAX: usize = 200;
const COOKIES_MAX: usize = 16;
const READ_BYTES: usize = 16 * 1024;

#[derive(Debug, Default)]
pub(super) struct Received {
    pub(super) response: Response,
    /// Of a redirect.
    pub(super) location: Option<String>,
    /// Each as `name=value`. Some sites redirect until a visitor has theirs.
    pub(super) cookies: Vec<String>,
}

/// How the end of a body is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Framing {
    Length(usize),
    Chunks,
    Close,
}

struct Head {
    received: Received,
    framing: Framing,
    /// Where the body begins.
    end: usize,
}

pub(super) async fn get(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    page: &Page,
    cookies: &[String],
) -> Result<Received, Problem> {
    let cookies =
        if cookies.is_empty() { String::new() } else { format!("Cookie: {}\r\n", cookies.join("; ")) };
    let request = format!(
        "GET {} HTTP/1.1\r\nHost: {}\r\nUser-Agent: stead-pages\r\nAccept: text/html, */*\r\n{cookies}Connection: close\r\n\r\n",
        page.path,
        page.authority()
    );
    stream.write_all(request.as_bytes()).await.map_err(|_| Problem::Incomplete)?;
    stream.flush().await.map_err(|_| Problem::Incomplete)?;
    let mut bytes = Vec::with_capacity(READ_BYTES);
    // With TLS 1.3, this refusal comes only after the handshake.
    if stream.read_buf(&mut bytes).await.is_err_and(|error| tls::demands_certificate(&error)) {
        let response = Response { status: CERTIFICATE_REQUIRED, ..Response::default() };
        return Ok(Received { response, ..Received::default() });
    }
    let Head { mut received, framing, end } = loop {
        if let Some(head) = head(&bytes)? {
            break head;
        }
        if !read_more(&mut stream, &mut bytes).await {
            return Err(Problem::Incomplete);
        }
    };
    bytes.drain(..end);
    let is_whole = |bytes: &[u8]| match framing {
        Framing::Length(length) => bytes.len() >= length,
        Framing::Chunks => bytes.ends_with(b"\r\n\r\n") && join_chunks(bytes).1,
        Framing::Close => false,
    };
    // A stream of events has no end.
    let is_endless = received.response.media_type == "text/event-stream";
    while !is_endless && !is_whole(&bytes) && read_more(&mut stream, &mut bytes).await {}
    if !(is_endless || is_whole(&bytes) || framing == Framing::Close || bytes.len() >= BYTES_MAX) {
        return Err(Problem::Incomplete);
    }
    let body = if framing == Framing::Chunks { join_chunks(&bytes).0 } else { bytes };
    received.response.bytes = u32::try_from(body.len().min(BYTES_MAX)).unwrap_or(u32::MAX);
    received.response.title = title_in(&body).unwrap_or_default();
    Ok(received)
}

/// Returns whether there was more. Many servers end a connection without closing TLS, so an error is an end, too.
async fn read_more(stream: &mut (impl AsyncRead + Unpin), bytes: &mut Vec<u8>) -> bool {
    bytes.reserve(READ_BYTES);
    bytes.len() < BYTES_MAX && matches!(stream.read_buf(bytes).await, Ok(1..))
}

/// The head of the final response; `None` if more is needed.
fn head(bytes: &[u8]) -> Result<Option<Head>, Problem> {
    let mut end = 0;
    loop {
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut parsed = httparse::Response::new(&mut headers);
        // As lenient as a browser.
        let result = httparse::ParserConfig::default()
            .allow_spaces_after_header_name_in_responses(true)
            .allow_obsolete_multiline_headers_in_responses(true)
            .allow_multiple_spaces_in_response_status_delimiters(true)
            .ignore_invalid_headers_in_responses(true)
            .parse_response(&mut parsed, bytes.get(end..).unwrap_or_default());
        let Status::Complete(length) = result.map_err(|_| Problem::NotHttp)? else { return Ok(None) };
        end += length;
        if let Some(status @ 200..) = parsed.code {
            return Ok(Some(read_headers(status, parsed.headers, end)));
        }
    }
}

fn read_headers(status: u16, headers: &[httparse::Header<'_>], end: usize) -> Head {
    let all = |name: &'static str| {
        let named = headers.iter().filter(move |header| header.name.eq_ignore_ascii_case(name));
        named.map(|header| String::from_utf8_lossy(header.value))
    };
    let first_part = |value: &str| value.split(';').next().unwrap_or_default().trim().to_owned();
    let length = all("content-length").next().and_then(|length| length.trim().parse().ok());
    let framing = match status {
        204 | 304 => Framing::Length(0),
        _ if all("transfer-encoding").any(|coding| coding.to_ascii_lowercase().contains("chunked")) => {
            Framing::Chunks
        }
        _ => length.map_or(Framing::Close, Framing::Length),
    };
    let cookies = all("set-cookie")
        .map(|cookie| first_part(&cookie))
        .filter(|cookie| !cookie.contains(char::is_control));
    let media_type =
        all("content-type").next().map(|value| first_part(&value).to_ascii_lowercase()).unwrap_or_default();
    let received = Received {
        response: Response {
            status,
            media_type,
            has_retry_after: all("retry-after").next().is_some(),
            ..Response::default()
        },
        location: all("location").next().filter(|_| (300..400).contains(&status)).map(Into::into),
        cookies: cookies.take(COOKIES_MAX).collect(),
    };
    Head { received, framing, end }
}

/// The content of the chunks that have begun, and whether the last one is among them.
fn join_chunks(mut rest: &[u8]) -> (Vec<u8>, bool) {
    let mut body = Vec::new();
    while let Ok(Status::Complete((start, size))) = httparse::parse_chunk_size(rest) {
        if size == 0 {
            return (body, true);
        }
        let (size, content) =
            (usize::try_from(size).unwrap_or(usize::MAX), rest.get(start..).unwrap_or_default());
        body.extend_from_slice(content.get(..size).unwrap_or(content));
        rest = content.get(size.saturating_add("\r\n".len())..).unwrap_or_default();
    }
    (body, false)
}
