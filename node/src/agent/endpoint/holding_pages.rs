//! This node's holding (error) pages: one for each held endpoint whose application has failed.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use stead_proto::id::Name;
use stead_proto::site::{EndpointSpec, TLS_PORTS};
use tokio::sync::watch;
use tokio::time::timeout;

use super::addresses::arrivals;
use crate::holding::{HoldingPage, Page, TlsKeys, serve_with_tls};
use crate::log_events;

/// How often a page that could not be shown, or whose helper has ended, is tried again.
const RETRY_AFTER: Duration = Duration::from_secs(2);

pub(crate) type Wanted = BTreeMap<Name, EndpointSpec>;

/// The wanted and the active pages.
#[derive(Debug, Default)]
pub(crate) struct Pages {
    wanted: Wanted,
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

    /// Shows the wanted pages until the sender is dropped.
    pub(crate) async fn follow(mut self, mut orders: watch::Receiver<Wanted>) {
        while !matches!(timeout(self.retry_after(), orders.changed()).await, Ok(Err(_))) {
            let wanted = orders.borrow_and_update().clone();
            self.set(wanted).await;
        }
        for pages in self.active.into_values() {
            stop(pages).await;
        }
    }

    /// A page whose text or ports changed is restarted. One that is missing is tried again if that is due.
    async fn set(&mut self, wanted: Wanted) {
        let before = std::mem::replace(&mut self.wanted, wanted);
        for (endpoint, spec) in &before {
            if self.wanted.get(endpoint) != Some(spec) {
                self.remove(endpoint).await;
            }
        }
        if self.wanted != before || self.retry_after().is_zero() {
            self.show_missing().await;
            self.tried = Some(Instant::now());
        }
    }

    async fn remove(&mut self, endpoint: &Name) {
        self.logged.remove(endpoint);
        if let Some(pages) = self.active.remove(endpoint) {
            let served: u64 = pages.iter().map(HoldingPage::served).sum();
            tracing::info!(event = %log_events::PAGE_DOWN, %endpoint, served, "the error page is no longer shown");
            stop(pages).await;
        }
    }

    async fn show_missing(&mut self) {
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
    fn retry_after(&self) -> Duration {
        if self.wanted.is_empty() {
            return Duration::MAX;
        }
        self.tried.map_or(Duration::ZERO, |tried| RETRY_AFTER.saturating_sub(tried.elapsed()))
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
        let wanted = || Wanted::from([("www".parse().unwrap(), without_a_page())]);
        pages.set(wanted()).await;

        let lately = Instant::now().checked_sub(RETRY_AFTER / 2);
        pages.tried = lately;
        pages.set(wanted()).await;
        assert_eq!(pages.tried, lately);
        assert!(pages.retry_after() <= RETRY_AFTER / 2, "early calls must not postpone the retry");
        let long_ago = Instant::now().checked_sub(RETRY_AFTER);
        pages.tried = long_ago;
        pages.set(wanted()).await;
        assert!(pages.tried > long_ago);

        pages.set(Wanted::new()).await;
        assert_eq!(pages.retry_after(), Duration::MAX);
    }
}
