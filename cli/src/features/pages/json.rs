//! Pages as JSON.

use crate::json::word_enums;
use serde::Serialize;

/// One page on one server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Page {
    pub endpoint: String,
    pub node: String,
    /// Such as `https://www.example.org/`; `port 25` for a port that gets no request.
    pub url: String,
    pub state: PageState,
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

word_enums! {
    /// What a server has found out about one of its pages.
    pub enum PageState {
        Ok = "ok",
        Fails = "fails",
        Differs = "differs",
        /// It cannot be reached from outside.
        Unreachable = "unreachable",
        /// It accepts connections, and got no request.
        Open = "open",
        /// It has only ever been empty, or had status 403, 404 or 410.
        Missing = "missing",
        Unknown = "unknown",
    }
}
