//! What the answer to an HTTP check says about the application.
//!
//! A status alone says little, because a check usually passes a proxy, and either of the two may have answered:
//!
//! - A living application refuses on purpose: for maintenance, a login, a rate limit or an allow-list. The next server would do the same,
//!   so a move gains nothing, and the error page would stand before the very page that ends the maintenance.
//! - A proxy refuses, redirects, or answers from its cache, without asking the application. That may be dead meanwhile.
//!
//! So the status is judged together with [`Life`]: what the server knows about the application without a request. Where that leaves a
//! doubt, a second request decides. It asks for a *stray page*, which no site has, and so no cache.
//!
//! **Invariant.** A status of 500, 502 or 504 outside the expected range is always a failure.

use super::{EndpointSpec, Site};
use crate::service::{Check, Service, StatusRange};

/// nginx logs this status for a client without a certificate. It also stands for the TLS alert that other servers send instead.
pub const CERTIFICATE_REQUIRED: u16 = 496;
pub const FORBIDDEN: u16 = 403;
pub const TOO_MANY_REQUESTS: u16 = 429;
pub const UNAVAILABLE: u16 = 503;

/// The beginning of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    pub status: u16,
    pub has_retry_after: bool,
}

/// What a server knows about the programs behind a proxy, without a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Life {
    /// Nothing but this check would tell of a dead application.
    Unknown,
    /// The check goes to the application itself, or the application has a check of its own.
    Checked,
    /// Each job that has listened on this server still does, and takes its connections.
    Alive,
    /// Somebody has stopped such a job. The site may not need it.
    Stopped,
    /// Such a job has crashed or hangs. The site may not need it.
    Dead,
}

/// What was asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Page {
    /// What visitors get.
    Front,
    /// One that the operator has chosen. Its 503 is the usual way to say "unhealthy".
    Health,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Meaning {
    Works,
    Fails,
    /// It works if the stray page is refused too. Otherwise this page is gone, as when a web server finds an empty directory.
    RefusedOrGone,
    /// The proxy may have answered by itself: see [`is_answer_of_proxy`].
    MayHideApplication,
}

impl Head {
    /// Whether the status says "not for you", rather than "not here" or "broken".
    #[must_use]
    pub const fn is_refusal(self) -> bool {
        matches!(self.status, 400..=403 | 407 | 423 | TOO_MANY_REQUESTS | 451 | 495 | CERTIFICATE_REQUIRED)
    }

    /// Whether a proxy would answer so for an application that it cannot reach.
    #[must_use]
    pub const fn is_gateway_error(self) -> bool {
        matches!(self.status, 502 | 504)
    }
}

#[must_use]
pub fn meaning(head: Head, expect: StatusRange, page: Page, life: Life) -> Meaning {
    let is_expected = expect.contains(head.status);
    match life {
        Life::Stopped | Life::Dead if is_expected || head.is_refusal() => Meaning::MayHideApplication,
        // Apache, HAProxy and Traefik answer so for an application that they cannot reach.
        Life::Dead if head.status == UNAVAILABLE => Meaning::Fails,
        _ if is_expected => Meaning::Works,
        Life::Unknown | Life::Checked if head.status == FORBIDDEN => Meaning::RefusedOrGone,
        _ if head.is_refusal() || is_maintenance(head, page, life) => Meaning::Works,
        Life::Unknown | Life::Checked | Life::Alive | Life::Stopped | Life::Dead => Meaning::Fails,
    }
}

/// Whether the stray page shows that no application stands behind `first`, the answer to the check. `stray` is `None` without an answer.
#[must_use]
pub fn is_answer_of_proxy(first: Head, stray: Option<Head>, life: Life) -> bool {
    let Some(stray) = stray else { return true };
    if stray.is_gateway_error() || stray.status == UNAVAILABLE {
        return true;
    }
    // Nothing gets past this refusal, redirect or page for all paths, so the dead job is all that is known.
    stray.status == first.status && life == Life::Dead
}

fn is_maintenance(head: Head, page: Page, life: Life) -> bool {
    let is_from_application = page == Page::Front && matches!(life, Life::Checked | Life::Alive);
    head.status == UNAVAILABLE && (head.has_retry_after || is_from_application)
}

impl Site {
    /// Whether a dead application would be noticed even if its proxy answered like a living one. With `[accounting]`, an application
    /// that has no service is a finding.
    #[must_use]
    pub fn checks_applications_of(&self, endpoint: &EndpointSpec) -> bool {
        let checks_application = |service: &Service| match &service.check {
            Check::Http { port, socket: None, .. } | Check::Tcp { port } => !endpoint.ports.contains(port),
            Check::Http { socket: Some(_), .. } | Check::Socket { .. } | Check::Exec { .. } => true,
        };
        let mut services = endpoint.services.iter().filter_map(|name| self.services.get(name));
        self.accounting.is_some() || services.any(checks_application)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn head(status: u16) -> Head {
        Head { status, has_retry_after: false }
    }

    fn of_front_page(head: Head, life: Life) -> Meaning {
        meaning(head, StatusRange::default(), Page::Front, life)
    }

    #[test]
    fn a_living_application_may_refuse_and_may_not_break() {
        for status in [200, 302, 400, 401, 403, 429, 496, 503] {
            assert_eq!(of_front_page(head(status), Life::Alive), Meaning::Works, "{status}");
        }
        for status in [404, 410, 500, 502, 504] {
            assert_eq!(of_front_page(head(status), Life::Alive), Meaning::Fails, "{status}");
        }
    }

    #[test]
    fn a_bare_503_is_maintenance_only_on_the_front_page_of_an_application_that_is_known_to_live() {
        let announced = Head { has_retry_after: true, ..head(503) };
        assert_eq!(of_front_page(head(503), Life::Checked), Meaning::Works);
        assert_eq!(of_front_page(head(503), Life::Unknown), Meaning::Fails);
        assert_eq!(of_front_page(head(503), Life::Stopped), Meaning::Fails);
        assert_eq!(of_front_page(announced, Life::Unknown), Meaning::Works);
        assert_eq!(of_front_page(announced, Life::Dead), Meaning::Fails);
        assert_eq!(meaning(head(503), StatusRange::default(), Page::Health, Life::Alive), Meaning::Fails);
    }

    #[test]
    fn no_answer_is_believed_while_a_job_is_dead() {
        for status in [200, 301, 400, 401, 403, 496] {
            assert_eq!(of_front_page(head(status), Life::Dead), Meaning::MayHideApplication, "{status}");
        }
    }

    #[test]
    fn the_stray_page_tells_a_proxy_from_another_application() {
        for (first, stray, life, is_of_proxy) in [
            (200, Some(502), Life::Dead, true),
            (200, None, Life::Dead, true),
            (302, Some(503), Life::Stopped, true),
            (403, Some(403), Life::Dead, true),
            (301, Some(301), Life::Dead, true),
            (403, Some(403), Life::Stopped, false),
            (200, Some(404), Life::Dead, false),
            (200, Some(200), Life::Dead, true),
            (200, Some(200), Life::Stopped, false),
        ] {
            assert_eq!(
                is_answer_of_proxy(head(first), stray.map(head), life),
                is_of_proxy,
                "{first} {stray:?}"
            );
        }
    }
}
