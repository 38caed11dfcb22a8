//! `[rebuild]`: how a lost or isolated server is replaced while the operator is away.

use crate::codec::versions::is_default;
use crate::id::Name;
use crate::limits::{NODES_MAX, REBUILD_AFTER_MS, REBUILDS_MAX, SETUP_BYTES_MAX, TEXT_BYTES_MAX};
use crate::site::Site;
use crate::site::values::{is_command, is_plain_path};
use alloc::{collections::BTreeMap, format, string::String, vec::Vec};
use serde::{Deserialize, Serialize};

/// The providers that can create servers, and tell whether one is locked.
pub const PROVIDERS: [&str; 3] = ["digitalocean", "hetzner", "vultr"];
const SSH_KEYS_MAX: usize = 8;

/// The operator's authorisation to rent servers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RebuildPolicy {
    /// The *builder*: the node that has the token, and creates the servers.
    pub by: Name,
    /// How long a server must be unreachable. An isolated one is replaced at once.
    pub after_ms: u32,
    /// How many servers may be created during one absence.
    pub servers_max: u8,
    pub source: ServerSource,
    /// `None` if the image or `setup` installs stead.
    pub package: Option<Package>,
    /// A shell script that installs the application.
    pub setup: String,
    /// A directory on the builder. A new server gets its files, beside its key.
    pub secrets: Option<String>,
    /// The servers with another source. If all new machines came from one provider, its outage would take them all.
    #[serde(default, skip_serializing_if = "is_default")]
    pub sources: BTreeMap<Name, ServerSource>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServerSource {
    Provider(ServerTemplate),
    /// Run as `COMMAND… create NODE MACHINE USER_DATA_FILE`. It must create at most one server for each `MACHINE`.
    Exec(Vec<String>),
}

/// What to rent, in the provider's own words.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerTemplate {
    pub account: Account,
    pub region: String,
    pub size: String,
    pub image: String,
    /// Keys that are stored at the provider.
    pub ssh_keys: Vec<String>,
}

/// An account at one of [`PROVIDERS`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Account {
    pub service: String,
    pub token_file: String,
    /// The URL of the API, if it is not the public one.
    pub server: Option<String>,
}

/// stead's Debian package.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Package {
    pub url: String,
    /// In lower-case hexadecimal.
    pub sha256: String,
}

impl RebuildPolicy {
    /// Where the replacement of this server comes from.
    #[must_use]
    pub fn source_for(&self, server: &Name) -> &ServerSource {
        self.sources.get(server).unwrap_or(&self.source)
    }

    /// The accounts for which the builder needs a token. One may occur several times.
    pub fn accounts(&self) -> impl Iterator<Item = &Account> {
        self.templates().map(|template| &template.account)
    }

    /// What the builder would order.
    pub fn templates(&self) -> impl Iterator<Item = &ServerTemplate> {
        [&self.source].into_iter().chain(self.sources.values()).filter_map(|source| match source {
            ServerSource::Provider(template) => Some(template),
            ServerSource::Exec(_) => None,
        })
    }

    pub(crate) fn check(&self, site: &Site, report_error: &mut impl FnMut(String, String)) {
        let mut report_error = |key: &str, text: &str| report_error(format!("rebuild.{key}"), text.into());
        if !REBUILD_AFTER_MS.contains(&self.after_ms) {
            report_error("after", "choose between 1 minute and 7 days");
        }
        if !(1..=REBUILDS_MAX).contains(&self.servers_max.into()) {
            report_error("servers", &format!("write a number from 1 to {REBUILDS_MAX}"));
        }
        self.source.check(site, &mut report_error);
        for (server, source) in &self.sources {
            source.check(site, &mut |key, text| report_error(&format!("for.{server}.{key}"), text));
        }
        if self.sources.len() > NODES_MAX {
            report_error("for", &format!("name at most {NODES_MAX} servers"));
        }
        self.package.iter().for_each(|package| package.check(&mut report_error));
        if self.setup.len() > SETUP_BYTES_MAX || self.setup.contains('\0') {
            report_error("setup", &format!("write a shell script of up to {SETUP_BYTES_MAX} bytes"));
        }
        if self.secrets.as_ref().is_some_and(|path| !is_plain_path(path) || path == "/etc/stead") {
            report_error("secrets", "write a directory of their own, such as \"/etc/stead/for-new-servers\"");
        }
    }
}

impl ServerSource {
    fn check(&self, site: &Site, report_error: &mut impl FnMut(&str, &str)) {
        match self {
            Self::Provider(template) => template.check(site, report_error),
            Self::Exec(command) if !is_command(command) => {
                report_error(
                    "exec",
                    "begin the command with an absolute path, such as [\"/usr/local/bin/rent\"]",
                );
            }
            Self::Exec(_) => {}
        }
    }
}

impl ServerTemplate {
    fn check(&self, site: &Site, report_error: &mut impl FnMut(&str, &str)) {
        let Account { service, token_file, .. } = &self.account;
        if !PROVIDERS.contains(&service.as_str()) {
            let text = format!("write one of {}; use `exec` for other providers", PROVIDERS.join(", "));
            report_error("create.service", &text);
        }
        if !is_plain_path(token_file) {
            report_error("create.token_file", "write an absolute path, such as \"/etc/stead/rebuild.token\"");
        } else if site.token_files().contains(token_file.as_str()) {
            report_error("create.token_file", "this token is on every server; give [rebuild] one of its own");
        }
        let is_word =
            |text: &String| (1..=TEXT_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control);
        for (key, text) in [("region", &self.region), ("size", &self.size), ("image", &self.image)] {
            if !is_word(text) {
                report_error(&format!("create.{key}"), "write the name or ID that the provider's API uses");
            }
        }
        if self.ssh_keys.len() > SSH_KEYS_MAX || !self.ssh_keys.iter().all(is_word) {
            report_error(
                "create.ssh_keys",
                &format!("write up to {SSH_KEYS_MAX} IDs of keys at the provider"),
            );
        }
    }
}

impl Package {
    fn check(&self, report_error: &mut impl FnMut(&str, &str)) {
        let is_url = ["https://", "http://"].iter().any(|scheme| self.url.starts_with(scheme));
        if !is_url || self.url.len() > TEXT_BYTES_MAX || !self.url.bytes().all(|byte| byte.is_ascii_graphic())
        {
            report_error("package.url", "write a URL, such as \"https://example.org/stead_amd64.deb\"");
        }
        if self.sha256.len() != 64
            || !self.sha256.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
        {
            report_error("package.sha256", "write the 64 digits that `sha256sum` prints for the package");
        }
    }
}
