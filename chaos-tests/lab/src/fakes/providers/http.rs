//! A minimal HTTP server: one request per connection.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use base64ct::{Base64, Encoding as _};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(10);
const BODY_BYTES_MAX: usize = 1 << 20;

/// A request.
#[derive(Clone, Debug, PartialEq)]
pub struct Call {
    pub method: String,
    /// Without the query.
    pub path: String,
    pub query: BTreeMap<String, String>,
    /// The token of the `authorization` header.
    pub token: String,
    /// Null if empty, and a string if it is not JSON.
    pub body: Value,
}

impl Call {
    /// The parts of the path.
    #[must_use]
    pub fn parts(&self) -> Vec<&str> {
        self.path.split('/').filter(|part| !part.is_empty()).collect()
    }

    /// Whether it asks for a change.
    #[must_use]
    pub fn writes(&self) -> bool {
        let reads = |action: &String| action.starts_with("Describe") || action.starts_with("List");
        self.method != "GET" || !self.query.get("Action").is_none_or(reads)
    }

    /// A value of the query; empty if there is none.
    #[must_use]
    pub fn asks(&self, key: &str) -> &str {
        self.query.get(key).map_or("", String::as_str)
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Reply {
    pub status: u16,
    /// Null if empty, and a string if it is not JSON.
    pub body: Value,
}

impl Reply {
    /// The body as it is sent.
    #[must_use]
    pub fn text(&self) -> String {
        match &self.body {
            Value::Null => String::new(),
            Value::String(text) => text.clone(),
            body => body.to_string(),
        }
    }
}

pub(super) fn read(stream: &TcpStream) -> io::Result<Call> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    let mut reader = BufReader::new(stream);
    let mut line = String::new();
    reader.read_line(&mut line)?;
    let mut words = line.split_whitespace().map(String::from);
    let (method, target) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    let (path, query) = target.split_once('?').unwrap_or((&target, ""));
    let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    let query = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    let (mut token, mut length, mut is_chunked) = (String::new(), 0, false);
    loop {
        let mut line = String::new();
        reader.read_line(&mut line)?;
        let Some((name, value)) = line.trim().split_once(':') else { break };
        match name.to_ascii_lowercase().as_str() {
            "authorization" | "x-auth-token" | "x-ovh-consumer" => token = secret(value.trim()),
            "content-length" => length = value.trim().parse().map_err(io::Error::other)?,
            "transfer-encoding" => is_chunked = true,
            _ => {}
        }
    }
    // The client sends a POST without a body as one empty chunk. Closing with it unread would reset the connection.
    if is_chunked {
        reader.read_exact(&mut [0; b"0\r\n\r\n".len()])?;
    }
    let mut body = vec![0; BODY_BYTES_MAX.min(length)];
    reader.read_exact(&mut body)?;
    let text = || Value::String(String::from_utf8_lossy(&body).into_owned());
    let body =
        if body.is_empty() { Value::Null } else { serde_json::from_slice(&body).unwrap_or_else(|_| text()) };
    Ok(Call { method, path: path.to_owned(), query, token, body })
}

/// The token, or user and password, of a header.
fn secret(header: &str) -> String {
    let both = header.strip_prefix("Basic ").and_then(|both| Base64::decode_vec(both).ok());
    match both {
        Some(both) => String::from_utf8_lossy(&both).into_owned(),
        None => header.trim_start_matches("Bearer ").to_owned(),
    }
}

pub(super) fn write(mut stream: &TcpStream, status: u16, text: &str) -> io::Result<()> {
    write!(
        stream,
        "HTTP/1.1 {status} -\r\ncontent-type: application/json\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{text}",
        text.len()
    )
}
