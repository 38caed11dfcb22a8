//! This node's holding (error) pages: one for each held endpoint whose application has failed.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use stead_proto::id::Name;
use stead_proto::site::{EndpointSpec, TLS_PORTS};

use super::addresses::arrivals;
use crate::holding::{HoldingPage, Page, TlsKeys, serve_with_tls};
use crate::log_events;

/// How often a page that could not be shown, or whose helper has ended, is tried again.
const RETRY_AFTER: Duration = Duration::from_secs(2);

/// The wanted and the active pages.
#[derive(Debug, Default)]
pub(crate) struct Pages {
    wanted: BTreeMap<Name, EndpointSpec>,
    /// One page per address at which visitors arrive.
    active: BTreeMap<Name, Vec<HoldingPage>>,
    /// The last logged error per endpoint.
    logged: BTreeMap<Name, String>,
    tried: Option<Instant>,
    keys: TlsKeys,
}

impl Pages {
    pub(crate) fn new(keys: TlsKeys) -> Self {
        Self { keys, ..Self::default() }
    }

    /// Shows or removes a page. A page whose text or ports changed is restarted.
    pub(crate) async fn set(&mut self, endpoint: Name, spec: EndpointSpec, on: bool) {
        if on && self.wanted.get(&endpoint) == Some(&spec) && self.active.contains_key(&endpoint) {
            return;
        }
        self.remove(&endpoint).await;
        if on {
            self.wanted.insert(endpoint, spec);
            self.show_missing().await;
        }
    }

    async fn remove(&mut self, endpoint: &Name) {
        self.wanted.remove(endpoint);
        self.logged.remove(endpoint);
        if let Some(pages) = self.active.remove(endpoint) {
            let served: u64 = pages.iter().map(HoldingPage::served).sum();
            tracing::info!(event = %log_events::PAGE_DOWN, %endpoint, served, "the error page is no longer shown");
            stop(pages).await;
        }
    }

    /// Retries the missing pages if that is due.
    pub(crate) async fn retry(&mut self) {
        if self.retry_after().is_zero() {
            self.show_missing().await;
        }
    }

    async fn show_missing(&mut self) {
        self.tried = Some(Instant::now());
        for (endpoint, spec) in &self.wanted {
            let has_failed = self.active.get_mut(endpoint).into_iter().flatten().any(HoldingPage::has_failed);
            if has_failed || self.awaits_certificate(endpoint, spec) && !self.keys.is_empty() {
                stop(self.active.remove(endpoint).unwrap_or_default()).await;
            }
            if self.active.contains_key(endpoint) {
                continue;
            }
            let page = Page {
                title: spec.holding.title.clone(),
                message: spec.holding.message.clone(),
                retry_after_s: spec.holding.retry_after_s,
                language: spec.holding.language.clone().unwrap_or_else(|| "en".into()),
                translations: spec.holding.translations.clone(),
            };
            match serve_everywhere(spec, &page, &self.keys).await {
                Ok(pages) => drop(self.active.insert(endpoint.clone(), pages)),
                Err(error) => {
                    let why = error.to_string();
                    if self.logged.get(endpoint) != Some(&why) {
                        tracing::error!(
                            event = %log_events::PAGE_MISSING,
                            %endpoint, %why, "cannot show the error page"
                        );
                        self.logged.insert(endpoint.clone(), why);
                    }
                }
            }
        }
    }

    /// Whether the page started without a certificate, and so leaves a TLS port closed.
    fn awaits_certificate(&self, endpoint: &Name, spec: &EndpointSpec) -> bool {
        spec.ports.iter().any(|port| TLS_PORTS.contains(port))
            && self.active.get(endpoint).into_iter().flatten().any(|page| !page.has_tls())
    }

    /// The time until the next retry is due.
    pub(crate) fn retry_after(&self) -> Duration {
        if self.wanted.is_empty() {
            return Duration::MAX;
        }
        self.tried.map_or(Duration::ZERO, |tried| RETRY_AFTER.saturating_sub(tried.elapsed()))
    }

    pub(crate) async fn clear(&mut self) {
        self.wanted.clear();
        for (_, pages) in std::mem::take(&mut self.active) {
            stop(pages).await;
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Addresses(#[from] crate::vip::rtnl::RtnlError),
    #[error(transparent)]
    Page(#[from] crate::holding::HoldingError),
}

/// Serves the page at the endpoint's address, or at this host's addresses if it has none.
async fn serve_everywhere(
    spec: &EndpointSpec,
    page: &Page,
    keys: &TlsKeys,
) -> Result<Vec<HoldingPage>, Error> {
    let mut pages = Vec::new();
    // Each page has its own helper processes, and a Compose host has a network for each project.
    for &address in arrivals(spec)?.difference(&crate::vip::docker_addresses()?) {
        match serve_with_tls(address, &spec.ports, page, keys).await {
            Ok(page) => pages.push(page),
            Err(error) => {
                stop(pages).await;
                return Err(error.into());
            }
        }
    }
    Ok(pages)
}

async fn stop(pages: Vec<HoldingPage>) {
    for page in pages {
        page.stop().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use stead_proto::site::{Driver, HoldingText};

    /// No page can be shown on a TLS port without a certificate.
    fn without_a_page() -> EndpointSpec {
        EndpointSpec {
            address: std::net::Ipv4Addr::LOCALHOST.into(),
            ports: vec![443],
            host: None,
            services: BTreeSet::new(),
            driver: Driver::Vip,
            lease_ms: 350,
            prefer: Vec::new(),
            holding: HoldingText::default(),
            forward: None,
            aliases: Vec::new(),
            lease_mode: Default::default(),
        }
    }

    #[tokio::test]
    async fn a_page_that_could_not_be_shown_is_tried_again_in_time_whatever_else_happens() {
        let mut pages = Pages::default();
        assert_eq!(pages.retry_after(), Duration::MAX);
        pages.set("www".parse().unwrap(), without_a_page(), true).await;

        // The worker calls `retry` after every unrelated task.
        let lately = Instant::now().checked_sub(RETRY_AFTER / 2);
        pages.tried = lately;
        pages.retry().await;
        assert_eq!(pages.tried, lately);
        assert!(pages.retry_after() <= RETRY_AFTER / 2, "early calls must not postpone the retry");
        let long_ago = Instant::now().checked_sub(RETRY_AFTER);
        pages.tried = long_ago;
        pages.retry().await;
        assert!(pages.tried > long_ago);

        pages.set("www".parse().unwrap(), without_a_page(), false).await;
        assert_eq!(pages.retry_after(), Duration::MAX);
    }
}
