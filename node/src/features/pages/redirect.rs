//! Where a redirect leads, and whether that is still this server.

use stead_proto::features::pages::spec::{Page, Protocol};
use url::Url;

/// The page that `location` names; `None` if that is no web page.
pub(super) fn target(from: &Page, location: &str) -> Option<Page> {
    let url = Url::parse(&from.to_string()).ok()?.join(location).ok()?;
    let protocol = match url.scheme() {
        "https" => Protocol::Https,
        "http" => Protocol::Http,
        _ => return None,
    };
    let query = url.query().map(|query| format!("?{query}")).unwrap_or_default();
    Some(Page {
        protocol,
        host: url.host_str()?.into(),
        port: url.port_or_known_default()?,
        path: format!("{}{query}", url.path()),
    })
}

/// Whether `next` has the protocol, port and name of one of the endpoint's pages, with or without `www.`.
pub(super) fn stays(next: &Page, pages: &[Page]) -> bool {
    let bare = |page: &Page| page.host.strip_prefix("www.").unwrap_or(&page.host).to_owned();
    pages.iter().any(|page| (page.protocol, page.port, bare(page)) == (next.protocol, next.port, bare(next)))
}

/// The target of a redirect that is not followed. Its query may hold a token, and must not reach a report.
pub(super) fn label(next: Option<&Page>, location: &str) -> String {
    let whole = next.map_or_else(|| location.into(), Page::to_string);
    whole.split(['?', '#']).next().unwrap_or_default().into()
}
