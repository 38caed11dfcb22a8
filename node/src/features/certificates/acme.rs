//! Requests to a CA (ACME, RFC 8555), and the CA's clock.
//!
//! `instant-acme` would add twelve crates and an async bridge for these few requests, and does not pass on the CA's time.
//!
//! **Invariant.** Every request has a deadline and a size limit. Nothing is repeated here, except a request
//! whose nonce was rejected.

use std::io;
use std::time::Duration;

use rustls::pki_types::{CertificateDer, pem::PemObject as _};
use serde_json::{Value, json};
use stead_proto::features::certificates::renewal::Period;
use stead_proto::features::certificates::spec::CertificateSpec;
use stead_proto::time::Instant;
use ureq::http::Response;
use ureq::tls::{Certificate, RootCerts};

use super::account::Account;
use super::error::Error;
use crate::api::text;
use crate::base::{clock, web};

/// A CA may sign the certificate before it answers.
const TIMEOUT: Duration = Duration::from_secs(60);
const ANSWER_BYTES_MAX: u64 = 256 * 1024;
const NONCES_MAX: usize = 10;

/// The time from the CA's `Date` header, continued by the monotonic clock. Without one, this server's time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CaClock(Option<(u64, Instant)>);

#[derive(Debug)]
pub(super) struct Ca {
    agent: ureq::Agent,
    directory: Value,
    nonce: Option<String>,
    pub(super) clock: CaClock,
}

#[derive(Debug)]
pub(super) struct Reply {
    pub(super) text: String,
    /// Null if the text is not JSON.
    pub(super) json: Value,
    pub(super) location: Option<String>,
    pub(super) retry_after_s: u64,
}

impl CaClock {
    pub(super) fn now_s(self) -> u64 {
        match self.0 {
            Some((unix_s, at)) => unix_s + clock::now().since(at).as_ms() / 1_000,
            None => clock::unix_ms() / 1_000,
        }
    }
}

impl Reply {
    /// The text at a JSON pointer, which must be there.
    pub(super) fn field(&self, pointer: &'static str) -> Result<&str, Error> {
        text(&self.json, pointer).ok_or(Error::Malformed(pointer))
    }
}

impl Ca {
    /// Reads the directory.
    pub(super) fn connect(spec: &CertificateSpec) -> Result<Self, Error> {
        let roots = match &spec.ca_root_file {
            Some(path) => roots(path).map_err(Error::file(path))?,
            None => RootCerts::WebPki,
        };
        let agent = web::client_with_roots(TIMEOUT, roots);
        let mut ca = Self { agent, directory: Value::Null, nonce: None, clock: CaClock::default() };
        ca.directory = ca.get(&spec.ca)?.json;
        ca.url("/newOrder")?;
        Ok(ca)
    }

    /// An entry of the directory.
    pub(super) fn url(&self, pointer: &'static str) -> Result<String, Error> {
        text(&self.directory, pointer).map(String::from).ok_or(Error::Malformed("ACME directory"))
    }

    /// Finds the account, or creates it.
    pub(super) fn register(&mut self, account: Account) -> Result<Account, Error> {
        self.account(account, &json!({ "termsOfServiceAgreed": true }))
    }

    pub(super) fn find(&mut self, account: Account) -> Result<Account, Error> {
        self.account(account, &json!({ "onlyReturnExisting": true }))
    }

    /// When the CA wants a certificate renewed (RFC 9773), if it says so.
    pub(super) fn renewal_window(&mut self, id: &str) -> Option<Period> {
        let reply =
            self.get(&format!("{}/{id}", self.url("/renewalInfo").ok()?.trim_end_matches('/'))).ok()?;
        let time = |pointer| {
            text(&reply.json, pointer)?.parse::<jiff::Timestamp>().ok()?.as_second().try_into().ok()
        };
        Some(Period { from_s: time("/suggestedWindow/start")?, until_s: time("/suggestedWindow/end")? })
    }

    pub(super) fn post(
        &mut self,
        account: &Account,
        url: &str,
        payload: Option<&Value>,
    ) -> Result<Reply, Error> {
        for _ in 1..NONCES_MAX {
            match self.post_once(account, url, payload) {
                Err(error) if error.is("badNonce") => {}
                reply => return reply,
            }
        }
        self.post_once(account, url, payload)
    }

    fn account(&mut self, mut account: Account, request: &Value) -> Result<Account, Error> {
        let reply = self.post(&account, &self.url("/newAccount")?, Some(request))?;
        account.url = Some(reply.location.ok_or(Error::Malformed("account URL"))?);
        Ok(account)
    }

    fn post_once(&mut self, account: &Account, url: &str, payload: Option<&Value>) -> Result<Reply, Error> {
        if self.nonce.is_none() {
            self.get(&self.url("/newNonce")?)?;
        }
        let nonce = self.nonce.take().ok_or(Error::Malformed("nonce"))?;
        let body = account.sign(url, &nonce, payload)?;
        self.read(self.agent.post(url).header("content-type", "application/jose+json").send(body))
    }

    fn get(&mut self, url: &str) -> Result<Reply, Error> {
        self.read(self.agent.get(url).call())
    }

    fn read(&mut self, response: Result<Response<ureq::Body>, ureq::Error>) -> Result<Reply, Error> {
        let unreachable = |error| Error::Unreachable(web::reason(&error));
        let (head, body) = response.map_err(unreachable)?.into_parts();
        let header = |name: &str| head.headers.get(name)?.to_str().ok();
        self.nonce = header("replay-nonce").map(String::from);
        if let Some(unix_s) = header("date").and_then(http_date) {
            self.clock = CaClock(Some((unix_s, clock::now())));
        }
        let delay =
            |text: &str| text.parse().ok().or_else(|| http_date(text)?.checked_sub(self.clock.now_s()));
        let retry_after_s = header("retry-after").and_then(delay).unwrap_or_default();
        let body = body.into_with_config().limit(ANSWER_BYTES_MAX).read_to_string().map_err(unreachable)?;
        let json: Value = serde_json::from_str(&body).unwrap_or_default();
        if head.status.is_success() {
            return Ok(Reply {
                text: body,
                json,
                location: header("location").map(String::from),
                retry_after_s,
            });
        }
        let kind = text(&json, "/type").and_then(|urn| urn.rsplit(':').next());
        Err(Error::Refused {
            status: head.status.as_u16(),
            kind: kind.unwrap_or(head.status.as_str()).into(),
            detail: text(&json, "/detail").or(head.status.canonical_reason()).unwrap_or_default().into(),
            retry_after_s,
        })
    }
}

fn roots(path: &str) -> io::Result<RootCerts> {
    let pem = crate::base::small_file::read(path)?;
    let roots = CertificateDer::pem_slice_iter(&pem).map_while(Result::ok);
    let roots: Vec<_> = roots.map(|der| Certificate::from_der(&der).to_owned()).collect();
    if roots.is_empty() {
        return Err(io::Error::other("contains no certificate in PEM format"));
    }
    Ok(RootCerts::new_with_certs(&roots))
}

fn http_date(text: &str) -> Option<u64> {
    jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(text).ok()?.as_second().try_into().ok()
}
