//! Pages as JSON.

use serde::Serialize;

/// One page on one server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Page {
    pub endpoint: String,
    pub node: String,
    /// Such as `https://www.example.org/`; `port 25` for a port that gets no request.
    pub url: String,
    /// `ok`, `fails`, `differs`, `unreachable` (from outside), `open` (it accepts connections, and got no request),
    /// `missing` (it has only ever been empty, or had status 403, 404 or 410), or `unknown`.
    pub state: &'static str,
    /// The status of the last response that was no failure.
    pub status: Option<u16>,
    /// Its title, or where it redirects to; `null` also if that varies.
    pub title: Option<String>,
    /// Its size, up to 1 MiB; `null` also if that varies.
    pub bytes: Option<u32>,
    /// Whether its certificate is from a known CA; `null` without TLS, or without a name to verify.
    pub certificate_trusted: Option<bool>,
    /// What is wrong, in words that follow the URL.
    pub problem: Option<String>,
}
