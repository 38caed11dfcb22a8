//! The records of an endpoint's name at a DNS service, and what the name servers of its zone say.
//!
//! Each service is one file that reads the records and replaces them, [`open`] knows them all. What they should say is decided in
//! `stead_proto::dns`, and when they are looked at in `agent/endpoint/routing/domain.rs`.
//!
//! **Invariant.** Every call ends in time, and no error tells a secret.

mod authorities;
mod cloudflare;
mod entries;
mod hetzner;
mod key;
mod lexicon;
mod one_by_one;
mod rfc2136;
mod route53;
mod survey;
mod tiebreaker;
mod wire;

pub use crate::api::{Failure, is_safe};
pub use authorities::{Authorities, Behind};
pub(crate) use cloudflare::URL as CLOUDFLARE_URL;
pub use survey::{Findings, inspect, survey};
pub use tiebreaker::swap;

use std::fmt::Debug;
use std::time::Duration;

use serde_json::Value;
use stead_proto::dns::{Dns, MARK_LABEL, Records, TTL_S};

use lexicon::Lexicon;
use one_by_one::OneByOne;

/// How long a service may take for one answer.
const WITHIN: Duration = Duration::from_secs(5);

/// The words for the services that there are, and the shortest time in seconds that each lets resolvers keep an address.
pub const SERVICES: [(&str, u32); 6] = [
    ("cloudflare", 60),
    ("digitalocean", 30),
    ("hetzner", 60),
    ("rfc2136", 10),
    ("route53", 10),
    ("vultr", 60),
];

/// One name at one service.
pub trait Service: Debug + Send {
    /// What its records say now.
    ///
    /// # Errors
    /// [`Failure`].
    fn read(&mut self) -> Result<Records, Failure>;

    /// Replaces what was `found` last by `next`, all at once; nothing if it is not there any more.
    ///
    /// # Errors
    /// [`Failure`]; after a [`Failure::Passing`] they may have been replaced all the same.
    fn replace(&mut self, found: &Records, next: &Records) -> Result<(), Failure>;

    /// Checks whether a change would be accepted, by one that changes nothing.
    ///
    /// # Errors
    /// [`Failure`].
    fn may_change(&mut self) -> Result<(), Failure>;

    /// Whether visitors come through the service's own servers, by what was read last: then the name servers return the addresses of these.
    fn is_proxied(&self) -> bool {
        false
    }
}

/// The name `host` at the service that keeps it.
///
/// # Errors
/// [`Failure::Refused`] says what is wrong with the site or with this server's files.
pub fn open(dns: &Dns, host: &str) -> Result<Box<dyn Service>, Failure> {
    match dns.service.as_str() {
        "cloudflare" => Ok(Box::new(cloudflare::Cloudflare::open(dns, host)?)),
        "digitalocean" => Ok(Box::new(OneByOne::open(&one_by_one::DIGITALOCEAN, dns, host)?)),
        "hetzner" => Ok(Box::new(hetzner::Hetzner::open(dns, host)?)),
        "rfc2136" => Ok(Box::new(rfc2136::Rfc2136::open(dns, host)?)),
        "route53" => Ok(Box::new(route53::Route53::open(dns, host)?)),
        "vultr" => Ok(Box::new(OneByOne::open(&one_by_one::VULTR, dns, host)?)),
        other => match lexicon_service(other) {
            Some(service) => Ok(Box::new(Lexicon::open(dns, service, host)?)),
            None => Err(Failure::Refused(format!(
                "this release knows no DNS service {other:?}, but {}: upgrade this server",
                words()
            ))),
        },
    }
}

/// The shortest time in seconds for which a service lets resolvers keep an address; nothing if it is not known.
#[must_use]
pub fn least_ttl_s(service: &str) -> Option<u32> {
    let known = SERVICES.iter().find(|(word, _)| *word == service).map(|(_, least)| *least);
    known.or_else(|| lexicon_service(service).map(|_| *TTL_S.start()))
}

/// The words for all services, with commas between.
#[must_use]
pub fn words() -> String {
    format!(
        "{}, or {}SERVICE for any other that lexicon knows",
        SERVICES.map(|(word, _)| word).join(", "),
        lexicon::PREFIX
    )
}

fn lexicon_service(service: &str) -> Option<&str> {
    service.strip_prefix(lexicon::PREFIX).filter(|word| lexicon::is_service(word))
}

/// `host` and the name of its mark as the zone has them; `apex` stands for the zone itself.
fn labels(dns: &Dns, host: &str, apex: &str) -> [String; 2] {
    let within = host.strip_suffix(&dns.zone.to_ascii_lowercase()).unwrap_or(host);
    match within.trim_end_matches('.') {
        "" => [apex.into(), MARK_LABEL.into()],
        within => [within.into(), format!("{MARK_LABEL}.{within}")],
    }
}

/// For how many seconds resolvers may keep a record, if it says so itself.
fn ttl_s(record: &Value) -> Option<u32> {
    record.get("ttl").and_then(Value::as_u64).and_then(|ttl| u32::try_from(ttl).ok())
}

/// A name with a CNAME record has no others beside it.
fn is_alias(host: &str, other: &str) -> Failure {
    Failure::Refused(format!(
        "{host} is another word for {other} (a CNAME record): let `host` be {other}, or delete that record"
    ))
}
