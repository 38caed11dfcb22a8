//! Asks a server for its pages, by ssh. DNS and whatever stands before the server have no part in that.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use super::rehearsal;
use super::script::Script;
use super::ssh::{Host, RemoteError};

const SCRIPT: &str = include_str!("pages.sh");
const DEADLINE: Duration = Duration::from_secs(600);

/// Where requests are sent from, and where they go.
#[derive(Clone, Copy, Debug)]
pub enum Visit<'a> {
    Own(&'a Host),
    /// For a server that has no curl.
    From(&'a Host, IpAddr),
    Rehearsal(&'a Host),
}

/// The last answer of a chain of redirects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// 0 without an answer.
    pub status: u16,
    pub url: String,
    pub media_type: String,
    pub body: String,
}

impl Visit<'_> {
    pub async fn page(self, url: &str) -> Result<Page, RemoteError> {
        let said = self.run("fetch a page", "page", &[url]).await?;
        let (body, last_line) = said.rsplit_once('\n').unwrap_or_default();
        let mut words = last_line.split([' ', ';']).map(String::from);
        Ok(Page {
            status: words.next().and_then(|status| status.parse().ok()).unwrap_or_default(),
            url: words.next().unwrap_or_default(),
            media_type: words.next().unwrap_or_default().to_lowercase(),
            body: body.into(),
        })
    }

    /// For each URL. `None` if that is not known, as without curl.
    pub async fn statuses(self, urls: &[String]) -> Result<Vec<Option<u16>>, RemoteError> {
        let lines = self.run("fetch pages", "statuses", urls).await?;
        Ok(lines.lines().map(|status| status.parse().ok()).collect())
    }

    /// Why a visitor would refuse the certificate, if he would.
    pub async fn distrust(self, url: &str) -> Result<Option<String>, RemoteError> {
        Ok(self.run("check a certificate", "distrust", &[url]).await?.lines().next().map(String::from))
    }

    async fn run(self, step: &str, function: &str, words: &[impl AsRef<str>]) -> Result<String, RemoteError> {
        let (host, address) = match self {
            Self::Own(host) | Self::Rehearsal(host) => (host, Ipv4Addr::LOCALHOST.to_string()),
            Self::From(host, IpAddr::V4(address)) => (host, address.to_string()),
            Self::From(host, IpAddr::V6(address)) => (host, format!("[{address}]")),
        };
        let mut script = Script::new(SCRIPT, &[("ADDRESS", &address)]).call(function, words);
        if matches!(self, Self::Rehearsal(_)) {
            script = rehearsal::inside(&script);
        }
        host.run(step, script.text(), &[], DEADLINE).await
    }
}

#[must_use]
pub fn front_page(has_tls: bool, name: &str) -> String {
    format!("{}://{name}/", if has_tls { "https" } else { "http" })
}

/// The status that the server gives for the front page of each name. A name is missing if that is not known, as without curl.
pub async fn statuses(
    host: &Host,
    has_tls: bool,
    names: &[String],
) -> Result<BTreeMap<String, u16>, RemoteError> {
    let urls = Vec::from_iter(names.iter().map(|name| front_page(has_tls, name)));
    let statuses = Visit::Own(host).statuses(&urls).await?;
    Ok(names.iter().zip(statuses).filter_map(|(name, status)| Some((name.clone(), status?))).collect())
}

/// Those of the names for which the server shows an expired certificate, or that of another name. Without openssl, none.
pub async fn wrong_certificates(host: &Host, names: &[String]) -> Result<Vec<String>, RemoteError> {
    let said = Visit::Own(host).run("read the certificates", "wrong_certificates", names).await?;
    Ok(names.iter().filter(|name| said.lines().any(|line| line == *name)).cloned().collect())
}
