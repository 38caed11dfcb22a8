//! Asks a domain's registry when the registration ends (RDAP: RFC 9083, and RFC 9224 for finding the registry).

use std::time::Duration;

use serde_json::Value;
use ureq::http::{Request, StatusCode};

use crate::api::{items, text, unix_ms};
use crate::web;

/// IANA's list of registries.
pub const REGISTRIES_URL: &str = "https://data.iana.org/rdap/dns.json";
const WITHIN: Duration = Duration::from_secs(5);
const ANSWER_BYTES_MAX: u64 = 1 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    pub domain: String,
    pub expires_unix_ms: u64,
}

/// The registration that `host` belongs to. Blocks.
///
/// # Errors
/// Why that is unknown. Many country domains have no RDAP, or publish no date.
pub fn registration(registries_url: &str, host: &str) -> Result<Registration, String> {
    let host = host.to_ascii_lowercase();
    let registries = get(registries_url)?.ok_or("the list of registries was not found")?;
    let ending = host.rsplit('.').next().unwrap_or_default();
    let registry = items(&registries, "/services").find(|it| items(it, "/0").any(|known| known == ending));
    let url =
        registry.and_then(|it| text(it, "/1/0")).ok_or(format!("no registry for .{ending} is listed"))?;
    // The shortest name first: example.org, or co.uk and then example.co.uk.
    let parents = host.rmatch_indices('.').skip(1).filter_map(|(dot, _)| host.get(dot + 1..));
    for domain in parents.chain([host.as_str()]) {
        let Some(found) = get(&format!("{}/domain/{domain}", url.trim_end_matches('/')))? else { continue };
        let expiry = items(&found, "/events").find(|event| text(event, "/eventAction") == Some("expiration"));
        if let Some(expires_unix_ms) = expiry.and_then(|event| unix_ms(text(event, "/eventDate")?)) {
            return Ok(Registration { domain: domain.into(), expires_unix_ms });
        }
    }
    Err("its registry publishes no date".into())
}

/// `None` if there is no such object.
fn get(url: &str) -> Result<Option<Value>, String> {
    let request = Request::get(url).header("accept", "application/rdap+json, application/json");
    match web::exchange(&web::client(WITHIN), request, None, ANSWER_BYTES_MAX)? {
        (StatusCode::OK, text) => {
            serde_json::from_str(&text).map(Some).map_err(|_| "the answer is not JSON".into())
        }
        (StatusCode::NOT_FOUND | StatusCode::BAD_REQUEST, _) => Ok(None),
        (status, _) => Err(format!("the registry answers {status}")),
    }
}
