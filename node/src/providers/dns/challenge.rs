//! The TXT records that prove control of a name to a CA (RFC 8555 §8.4).
//!
//! **Invariant.** Several servers use the same name at once, so each adds and deletes only its own value.

use stead_proto::dns::Dns;

use super::{Failure, LookupError, NameServers, TextChange, open};

pub use stead_proto::site::tokens::CHALLENGE_LABEL;

/// A conditional change fails when another server's change came first.
const ATTEMPTS_MAX: usize = 8;

/// One TXT record.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Challenge {
    pub host: String,
    pub value: String,
}

impl Challenge {
    #[must_use]
    pub fn new(domain: &str, value: String) -> Self {
        Self { host: format!("{CHALLENGE_LABEL}.{domain}"), value }
    }

    /// Adds or deletes the record. Both can be repeated.
    pub fn change(&self, dns: &Dns, change: TextChange) -> Result<(), Failure> {
        let mut service = open(dns, &self.host)?;
        let mut attempts = (0..ATTEMPTS_MAX).map(|_| service.change_text(change, &self.value));
        attempts.find(|result| *result != Err(Failure::Changed)).unwrap_or(Err(Failure::Changed))
    }

    /// Whether each name server returns the record; `None` for one that does not answer.
    pub fn visibility(&self, servers: &NameServers) -> Result<Vec<(String, Option<bool>)>, LookupError> {
        let texts = servers.texts(&self.host)?.into_iter();
        Ok(texts.map(|(server, texts)| (server, texts.map(|texts| texts.contains(&self.value)))).collect())
    }
}
