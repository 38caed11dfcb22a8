//! Reads and replaces an endpoint's records at a DNS service, and queries the zone's name servers.
//!
//! Each service has one file, and [`open`] selects it. The "mark" is the TXT record that names the mesh and
//! epoch of the last writer. `stead_proto::dns` decides the records' contents, and
//! `agent/endpoint/routing/domain.rs` schedules the checks.
//!
//! **Invariant.** Every call has a deadline, and no error contains a secret.

mod challenge;
mod cloudflare;
mod digitalocean_vultr;
mod entries;
mod hetzner;
mod lexicon;
mod lookup_error;
mod name_servers;
mod preflight;
mod rfc2136;
mod route53;
mod tiebreaker;
mod tsig_key;
mod wire;

pub use crate::api::{Failure, is_safe};
pub use challenge::{CHALLENGE_LABEL, Challenge};
pub(crate) use cloudflare::URL as CLOUDFLARE_URL;
pub use lookup_error::LookupError;
pub use name_servers::{Behind, NameServers};
pub use preflight::{Findings, addresses_of, inspect, survey};
pub use tiebreaker::swap;

use std::fmt::Debug;
use std::time::Duration;

use serde_json::Value;
use stead_proto::dns::{Dns, MARK_LABEL, Records, TTL_S};

use digitalocean_vultr::PerRecordApi;
use lexicon::Lexicon;

/// How long a service may take for one answer.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The built-in services, each with its minimum TTL in seconds.
pub const SERVICES: [(&str, u32); 6] = [
    ("cloudflare", 60),
    ("digitalocean", 30),
    ("hetzner", 60),
    ("rfc2136", 10),
    ("route53", 10),
    ("vultr", 60),
];

/// What to do with one TXT value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TextChange {
    Add,
    Delete,
}

/// One name at one service.
pub trait Service: Debug + Send {
    /// Reads the current records.
    fn read(&mut self) -> Result<Records, Failure>;

    /// Replaces `found` with `next` atomically. Changes nothing if the records no longer match `found`.
    ///
    /// # Errors
    /// [`Failure`]; after a [`Failure::Transient`] the change may still have been applied.
    fn replace(&mut self, found: &Records, next: &Records) -> Result<(), Failure>;

    /// Changes one TXT value of the name itself, and keeps its other values. Can be repeated.
    fn change_text(&mut self, change: TextChange, value: &str) -> Result<(), Failure>;

    /// Checks the write permission with a request that changes nothing.
    fn may_change(&mut self) -> Result<(), Failure>;

    /// Whether the service proxies visitors, as of the last read. The name servers then return the proxy's
    /// addresses.
    fn is_proxied(&self) -> bool {
        false
    }
}

/// Opens the configured service for `host`.
///
/// # Errors
/// [`Failure::Refused`] says what is wrong with the site or with this server's files.
pub fn open(dns: &Dns, host: &str) -> Result<Box<dyn Service>, Failure> {
    match dns.service.as_str() {
        "cloudflare" => Ok(Box::new(cloudflare::Cloudflare::open(dns, host)?)),
        "digitalocean" => Ok(Box::new(PerRecordApi::open(&digitalocean_vultr::DIGITALOCEAN, dns, host)?)),
        "hetzner" => Ok(Box::new(hetzner::Hetzner::open(dns, host)?)),
        "rfc2136" => Ok(Box::new(rfc2136::Rfc2136::open(dns, host)?)),
        "route53" => Ok(Box::new(route53::Route53::open(dns, host)?)),
        "vultr" => Ok(Box::new(PerRecordApi::open(&digitalocean_vultr::VULTR, dns, host)?)),
        other => match lexicon_service(other) {
            Some(service) => Ok(Box::new(Lexicon::open(dns, service, host)?)),
            None => Err(Failure::Refused(format!(
                "this release does not support the DNS service {other:?} (only {}): upgrade this server",
                words()
            ))),
        },
    }
}

/// A service's minimum TTL, or `None` for an unknown service.
#[must_use]
pub fn least_ttl_s(service: &str) -> Option<u32> {
    let known = SERVICES.iter().find(|(word, _)| *word == service).map(|(_, least)| *least);
    known.or_else(|| lexicon_service(service).map(|_| *TTL_S.start()))
}

/// The names of all services, for messages.
#[must_use]
pub fn words() -> String {
    format!(
        "{}, or {}SERVICE for any other that lexicon knows",
        SERVICES.map(|(word, _)| word).join(", "),
        lexicon::PREFIX
    )
}

/// Whether the service may allow only a few requests an hour. Nothing is known of those behind lexicon.
pub(crate) fn is_rationed(dns: &Dns) -> bool {
    lexicon_service(&dns.service).is_some()
}

fn lexicon_service(service: &str) -> Option<&str> {
    service.strip_prefix(lexicon::PREFIX).filter(|word| lexicon::is_service(word))
}

/// The names of `host` and its mark, relative to the zone. `apex` denotes the zone itself.
fn labels(dns: &Dns, host: &str, apex: &str) -> [String; 2] {
    let within = host.strip_suffix(&dns.zone.to_ascii_lowercase()).unwrap_or(host);
    match within.trim_end_matches('.') {
        "" => [apex.into(), MARK_LABEL.into()],
        within => [within.into(), format!("{MARK_LABEL}.{within}")],
    }
}

/// The record's TTL, if it has one.
fn ttl_s(record: &Value) -> Option<u32> {
    record.get("ttl").and_then(Value::as_u64).and_then(|ttl| u32::try_from(ttl).ok())
}

/// A name with a CNAME cannot have other records.
fn cname_error(host: &str, other: &str) -> Failure {
    Failure::Refused(format!(
        "{host} is an alias for {other} (a CNAME record): set `host` to {other}, or delete that record. In `aliases`, such a name \
         needs `dns = false`"
    ))
}
