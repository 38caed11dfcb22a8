//! One request that the core wants made, and its result.

use super::problem::Problem;
use super::spec::Page;
use crate::id::{Name, NodeId};
use crate::time::Span;
use alloc::string::String;
use core::net::IpAddr;
use serde::{Deserialize, Serialize};

/// For a page with all its redirects.
pub const FETCH_WITHIN: Span = Span::from_ms(15_000);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetch {
    pub endpoint: Name,
    pub page: Page,
    pub route: Route,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// Get the page from this server's application.
    Here,
    /// Connect to that application, and send no request.
    HereWithoutRequest,
    /// Connect to another server's application, and send nothing.
    Direct(NodeId, IpAddr),
    /// Get the page at another server's address, as a visitor who is forwarded. Any status will do.
    Forwarded(NodeId, IpAddr),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetched {
    pub fetch: Fetch,
    pub result: Result<Answer, Problem>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    /// `None` without TLS, or without a name to verify.
    pub certificate: Option<Certificate>,
    /// `None` if no request was sent.
    pub response: Option<Response>,
    /// Whether this server has ever answered this request with a page, also before its agent started.
    pub has_been_a_page: bool,
    /// Whether its status 403 or 503 is meant: see [`crate::site::answers`].
    pub is_deliberate: bool,
}

/// How a browser would judge a certificate, if it also trusted the CAs of the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Certificate {
    Valid,
    /// No failure by itself: a proxy in front of the site, or its few visitors, may trust that CA.
    UnknownCa,
    Expired,
    OtherName,
}

/// The last response, after the redirects that stay on this server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Response {
    pub status: u16,
    /// Such as `text/html`.
    pub media_type: String,
    /// The page's title, or where a redirect leads.
    pub title: String,
    /// Of the body, up to the limit of what is read.
    pub bytes: u32,
    pub has_retry_after: bool,
}

impl Response {
    /// Whether it shows that the site is there.
    #[must_use]
    pub const fn is_a_page(&self) -> bool {
        self.status < 500 && !is_nothing(self.status, Some(self.bytes))
    }
}

/// What a web server answers if the site's files are gone. So does an API without a front page.
pub(super) const fn is_nothing(status: u16, bytes: Option<u32>) -> bool {
    matches!((status, bytes), (403 | 404 | 410, _) | (200, Some(0)))
}
