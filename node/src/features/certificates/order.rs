//! One order at a CA: prove control of the names by DNS, and fetch the certificate.
//!
//! **Invariant.** The CA is asked to validate only when the name servers return the challenges, because failed
//! validations are rate-limited. A challenge is noted on disk before it is published, so that it is deleted
//! even after a crash.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use stead_proto::features::certificates::spec::CertificateSpec;
use stead_proto::limits::CERTIFICATE_NAMES_MAX;

use super::account::{Account, base64};
use super::acme::{Ca, Reply};
use super::error::Error;
use super::files::{self, Pair};
use super::x509;
use crate::api::{Failure, items, text};
use crate::dns::{Challenge, NameServers, TextChange};

const PROPAGATION_MAX: Duration = Duration::from_secs(30 * 60);
/// After this time a silent name server is ignored: the CA will use another one.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// A hosted name server is many machines behind one address, and the CA may reach a slower one.
const ANYCAST_DELAY: Duration = Duration::from_secs(20);
/// Some services behind lexicon lose a value when two servers write at once.
const REPUBLISH_EVERY: Duration = Duration::from_secs(120);
const COMPLETION_MAX: Duration = Duration::from_secs(10 * 60);
const POLL_MIN: Duration = Duration::from_millis(250);
const POLL_MAX: Duration = Duration::from_secs(15);

/// For whom an order is placed: an agent, or an operator's trial.
pub(super) trait Customer {
    fn spec(&self) -> &CertificateSpec;
    /// Fails if the order should end.
    fn wait(&self, time: Duration) -> Result<(), Error>;
    /// Both changes can be repeated.
    fn change(&self, challenge: &Challenge, change: TextChange) -> Result<(), Failure>;
}

/// A registered account at work for one certificate.
pub(super) struct Client<'a> {
    pub(super) job: &'a dyn Customer,
    pub(super) ca: &'a mut Ca,
    pub(super) account: Account,
    /// Lists the challenges that may be published.
    pub(super) challenges_file: PathBuf,
}

impl Client<'_> {
    /// Creates an order and returns its URL. One that `replaces` a certificate is exempt from rate limits.
    pub(super) fn begin(
        &mut self,
        names: &BTreeSet<String>,
        replaces: Option<String>,
    ) -> Result<String, Error> {
        let identifiers: Vec<Value> =
            names.iter().map(|name| json!({ "type": "dns", "value": name })).collect();
        let request = match &replaces {
            Some(id) => json!({ "identifiers": identifiers, "replaces": id }),
            None => json!({ "identifiers": identifiers }),
        };
        match self.post(&self.ca.url("/newOrder")?, Some(&request)) {
            // The certificate is already replaced, or belongs to another account.
            Err(error) if replaces.is_some() && error.is_final() => self.begin(names, None),
            reply => reply?.location.ok_or(Error::Malformed("order URL")),
        }
    }

    /// Continues an order from whichever step it has reached.
    pub(super) fn complete(&mut self, url: &str, key_pem: &str) -> Result<Pair, Error> {
        let (order, names) = (self.authorize(url)?, &self.job.spec().names);
        if order.field("/status")? == "ready" {
            let request = x509::request(key_pem, names).ok_or(Error::Key)?;
            self.post(order.field("/finalize")?, Some(&json!({ "csr": base64(request) })))?;
        }
        let order = self.poll(url, &["ready", "processing"])?;
        let chain = self.post(order.field("/certificate")?, None)?.text;
        let is_usable =
            |pair: &Pair| pair.leaf.covers(names) && pair.leaf.lifetime.until_s > self.ca.clock.now_s();
        Pair::parse(chain, key_pem.into())
            .filter(is_usable)
            .ok_or(Error::Malformed("certificate for this key and these names"))
    }

    /// Proves control of all names of an order, and returns the order.
    pub(super) fn authorize(&mut self, url: &str) -> Result<Reply, Error> {
        let validated = self.poll(url, &[]).and_then(|order| self.validate(&order));
        delete_challenges(self.job, &self.challenges_file);
        validated?;
        self.poll(url, &["pending"])
    }

    fn validate(&mut self, order: &Reply) -> Result<(), Error> {
        if order.field("/status")? != "pending" {
            return Ok(());
        }
        let urls =
            || items(&order.json, "/authorizations").filter_map(Value::as_str).take(CERTIFICATE_NAMES_MAX);
        let (mut records, mut unanswered) = (Vec::new(), Vec::new());
        for url in urls() {
            let authorization = self.poll(url, &[])?;
            if authorization.field("/status")? == "valid" {
                continue;
            }
            // The name goes into requests to the DNS service.
            let domain = authorization.field("/identifier/value")?;
            if !self.job.spec().names.iter().any(|name| name.trim_start_matches("*.") == domain) {
                return Err(Error::Malformed("name"));
            }
            let challenge =
                items(&authorization.json, "/challenges").find(|one| text(one, "/type") == Some("dns-01"));
            let field = |pointer| {
                challenge.and_then(|one| text(one, pointer)).ok_or(Error::Malformed("DNS challenge"))
            };
            records.push(Challenge::new(domain, self.account.challenge_value(field("/token")?)));
            if field("/status")? == "pending" {
                unanswered.push(field("/url")?.to_owned());
            }
        }
        self.publish(&records)?;
        for url in unanswered {
            self.post(&url, Some(&json!({})))?;
        }
        urls().try_for_each(|url| self.poll(url, &["pending"]).map(drop))
    }

    fn publish(&self, records: &[Challenge]) -> Result<(), Error> {
        let dns = &self.job.spec().dns;
        let earlier: Vec<Challenge> = files::load(&self.challenges_file);
        let earlier = earlier.iter().filter(|record| !records.contains(record)).take(CERTIFICATE_NAMES_MAX);
        files::store(&self.challenges_file, &records.iter().chain(earlier).collect::<Vec<_>>())?;
        let add = || records.iter().try_for_each(|record| self.job.change(record, TextChange::Add));
        add().map_err(|failure| Error::Dns(failure.to_string()))?;
        let servers = NameServers::find(dns).map_err(|error| Error::Dns(error.to_string()))?;
        let (begun, mut added) = (Instant::now(), Instant::now());
        for record in records {
            while !has_propagated(
                &record.visibility(&servers).map_err(|error| Error::Dns(error.to_string()))?,
                begun.elapsed(),
            )? {
                self.job.wait(poll_interval(begun))?;
                if added.elapsed() > REPUBLISH_EVERY {
                    added = Instant::now();
                    if let Err(Failure::Refused(why)) = add() {
                        return Err(Error::Dns(why));
                    }
                }
            }
        }
        self.job.wait(if dns.service == "rfc2136" { Duration::ZERO } else { ANYCAST_DELAY })
    }

    /// Reads an order or an authorization until its status is none of `waiting`.
    fn poll(&mut self, url: &str, waiting: &[&str]) -> Result<Reply, Error> {
        let begun = Instant::now();
        while begun.elapsed() < COMPLETION_MAX {
            let reply = self.post(url, None)?;
            match reply.field("/status")? {
                status if waiting.contains(&status) => {}
                "pending" | "ready" | "processing" | "valid" => return Ok(reply),
                status => {
                    let mut parts = items(&reply.json, "/challenges").chain([&reply.json]);
                    return Err(Error::Invalid(
                        parts.find_map(|part| text(part, "/error/detail")).unwrap_or(status).into(),
                    ));
                }
            }
            self.job
                .wait(Duration::from_secs(reply.retry_after_s).clamp(poll_interval(begun), COMPLETION_MAX))?;
        }
        Err(Error::Late)
    }

    fn post(&mut self, url: &str, payload: Option<&Value>) -> Result<Reply, Error> {
        self.ca.post(&self.account, url, payload)
    }
}

/// Deletes the challenges that `file` lists. Those that cannot be deleted stay listed for the next order.
fn delete_challenges(job: &dyn Customer, file: &Path) {
    let mut records: Vec<Challenge> = files::load(file);
    records.retain(|record| job.change(record, TextChange::Delete).is_err());
    if let Err(error) = files::store(file, &records) {
        tracing::debug!(%error, "cannot note that the DNS challenges are deleted");
    }
}

fn poll_interval(begun: Instant) -> Duration {
    (begun.elapsed() / 4).clamp(POLL_MIN, POLL_MAX)
}

fn has_propagated(servers: &[(String, Option<bool>)], waited: Duration) -> Result<bool, Error> {
    let ignores_silence = waited > SILENCE_MAX && servers.iter().any(|(_, has)| has.is_some());
    match servers.iter().find(|(_, has)| !has.unwrap_or(ignores_silence)) {
        Some((server, _)) if waited > PROPAGATION_MAX => {
            let minutes = waited.as_secs() / 60;
            Err(Error::Dns(format!("the name server {server} does not return it after {minutes} minutes")))
        }
        behind => Ok(behind.is_none()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(minutes: u64, first: Option<bool>, second: Option<bool>) -> Result<bool, Error> {
        has_propagated(&[("ns1".into(), first), ("ns2".into(), second)], Duration::from_secs(60 * minutes))
    }

    #[test]
    fn a_slow_name_server_is_awaited_for_half_an_hour() {
        assert!(!after(10, Some(true), Some(false)).unwrap() && after(11, Some(true), Some(true)).unwrap());
        assert!(after(31, Some(true), Some(false)).unwrap_err().to_string().contains("ns2"));
    }

    #[test]
    fn one_dead_name_server_does_not_prevent_an_order() {
        assert!(!after(0, Some(true), None).unwrap() && after(2, Some(true), None).unwrap());
        assert!(!after(2, None, None).unwrap());
    }
}
