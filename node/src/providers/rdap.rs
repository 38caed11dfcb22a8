//! Asks a domain's registry when the registration ends (RDAP: RFC 9083, and RFC 9224 for finding the registry).

use std::time::Duration;

use serde_json::Value;
use ureq::http::{Request, StatusCode};

use crate::api::{items, text, unix_ms};
use crate::base::web;

/// IANA's list of registries.
pub const REGISTRIES_URL: &str = "https://data.iana.org/rdap/dns.json";
const WITHIN: Duration = Duration::from_secs(5);
const ANSWER_BYTES_MAX: u64 = 1 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    pub domain: String,
    pub expires_unix_ms: u64,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Web(#[from] web::Error),
    #[error("the list of registries was not found")]
    NoList,
    #[error("no registry for .{0} is listed")]
    NoRegistry(String),
    #[error("the registry answers {0}")]
    Status(StatusCode),
    #[error("the answer is not JSON")]
    NotJson,
    #[error("its registry publishes no date")]
    NoDate,
}

/// The registration that `host` belongs to. Blocks.
///
/// # Errors
/// Why that is unknown. Many country domains have no RDAP, or publish no date.
pub fn registration(registries_url: &str, host: &str) -> Result<Registration, Error> {
    let host = host.to_ascii_lowercase();
    let registries = get(registries_url)?.ok_or(Error::NoList)?;
    let ending = host.rsplit('.').next().unwrap_or_default();
    let registry =
        items(&registries, "/services").find(|service| items(service, "/0").any(|known| known == ending));
    let url =
        registry.and_then(|service| text(service, "/1/0")).ok_or_else(|| Error::NoRegistry(ending.into()))?;
    // The shortest name first: example.org, or co.uk and then example.co.uk.
    let parents = host.rmatch_indices('.').skip(1).filter_map(|(dot, _)| host.get(dot + 1..));
    for domain in parents.chain([host.as_str()]) {
        let Some(found) = get(&format!("{}/domain/{domain}", url.trim_end_matches('/')))? else { continue };
        let expiry = items(&found, "/events").find(|event| text(event, "/eventAction") == Some("expiration"));
        if let Some(expires_unix_ms) = expiry.and_then(|event| unix_ms(text(event, "/eventDate")?)) {
            return Ok(Registration { domain: domain.into(), expires_unix_ms });
        }
    }
    Err(Error::NoDate)
}

/// `None` if there is no such object.
fn get(url: &str) -> Result<Option<Value>, Error> {
    let request = Request::get(url).header("accept", "application/rdap+json, application/json");
    match super::exchange::exchange(WITHIN, request, None, ANSWER_BYTES_MAX)? {
        (StatusCode::OK, text) => serde_json::from_str(&text).map(Some).map_err(|_| Error::NotJson),
        (StatusCode::NOT_FOUND | StatusCode::BAD_REQUEST, _) => Ok(None),
        (status, _) => Err(Error::Status(status)),
    }
}
