//! The TLS certificates that each server obtains for the site.

use crate::codec::versions::is_default;
use crate::id::Name;
use crate::limits::{CERTIFICATE_NAMES_MAX, CERTIFICATES_MAX, TEXT_BYTES_MAX};
use crate::site::Reload;
use crate::site::dns::{self, Dns};
use crate::site::service::is_host;
use crate::site::values::is_word;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use serde::{Deserialize, Serialize};

/// The ACME directory of the default CA.
pub const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";

/// One certificate. Every server that may serve has its own, with its own key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateSpec {
    /// Lower-case names in the zone of `dns`. One may begin with `*.`.
    pub names: BTreeSet<String>,
    /// The service that publishes the challenges.
    pub dns: Dns,
    /// The URL of the CA's ACME directory.
    pub ca: String,
    /// A PEM file with the roots for that URL, if it has no public certificate.
    pub ca_root_file: Option<String>,
    /// Where the files are written. By default `certificates/NAME` beside the node's key.
    pub directory: Option<String>,
    /// The Unix group that may read the key.
    pub group: Option<String>,
    pub reload: Option<Reload>,
    /// The directory of certbot in whose place the web server sees these files.
    #[serde(default, skip_serializing_if = "is_default")]
    pub certbot: Option<String>,
}

/// Whether a certificate for `pattern` is valid for `host`. A wildcard stands for exactly one label.
#[must_use]
pub fn covers(pattern: &str, host: &str) -> bool {
    let parents = pattern.strip_prefix("*.").zip(host.split_once('.'));
    pattern.eq_ignore_ascii_case(host)
        || parents.is_some_and(|(ours, (_, its))| ours.eq_ignore_ascii_case(its))
}

pub(crate) fn check(all: &BTreeMap<Name, CertificateSpec>, report_error: &mut impl FnMut(String, String)) {
    if all.len() > CERTIFICATES_MAX {
        report_error("certificate".into(), format!("{} certificates; at most {CERTIFICATES_MAX}", all.len()));
    }
    let mut owners = BTreeMap::new();
    for (name, spec) in all {
        let mut report_error = |key: &str, text| report_error(format!("certificate.{name}.{key}"), text);
        spec.check_names(&mut report_error);
        spec.check_settings(&mut report_error);
        let directory = spec.directory.as_deref().map(|path| path.trim_end_matches('/'));
        if let Some(first) = directory.and_then(|path| owners.insert(path, name)) {
            report_error("directory", format!("certificate {first} is written there too; give each its own"));
        }
    }
}

impl CertificateSpec {
    fn check_names(&self, report_error: &mut impl FnMut(&str, String)) {
        if !(1..=CERTIFICATE_NAMES_MAX).contains(&self.names.len()) {
            report_error(
                "names",
                format!("write 1 to {CERTIFICATE_NAMES_MAX} names, such as [\"www.example.org\"]"),
            );
        }
        for name in self.names.iter().take(CERTIFICATE_NAMES_MAX) {
            let wildcard = self.names.iter().find(|other| *other != name && covers(other, name));
            let zone = &self.dns.zone;
            if !is_domain(name.strip_prefix("*.").unwrap_or(name)) {
                report_error(
                    "names",
                    format!(
                        "{name:?} is not a domain name; write for example \"www.example.org\" or \"*.example.org\""
                    ),
                );
            } else if !dns::is_within(name, zone) {
                report_error(
                    "names",
                    format!("{name} is not in the zone {zone:?}; give it a certificate of its own"),
                );
            } else if let Some(wildcard) = wildcard {
                report_error(
                    "names",
                    format!("{wildcard} includes {name}, and CAs refuse both together; remove one"),
                );
            }
        }
    }

    fn check_settings(&self, report_error: &mut impl FnMut(&str, String)) {
        let is_line = |text: &str| text.len() <= TEXT_BYTES_MAX && !text.contains(char::is_control);
        let host = self.ca.strip_prefix("https://").and_then(|rest| rest.split('/').next());
        if !host.is_some_and(is_host) || !is_line(&self.ca) {
            report_error("ca", format!("write the URL of an ACME directory, such as {LETS_ENCRYPT:?}"));
        }
        for (key, path) in [
            ("dns.token_file", Some(&self.dns.token_file)),
            ("ca_root_file", self.ca_root_file.as_ref()),
            ("directory", self.directory.as_ref()),
            ("certbot", self.certbot.as_ref()),
        ] {
            if path.is_some_and(|path| !path.starts_with('/') || !is_line(path)) {
                report_error(key, "write an absolute path on the servers".into());
            }
        }
        if self.group.as_deref().is_some_and(|group| !is_word(group)) {
            report_error("group", "write the name of a Unix group, such as \"caddy\"".into());
        } else if self.group.is_some() && self.directory.is_none() {
            report_error("group", "only root can enter /etc/stead; add for example directory = \"/var/lib/stead-certificates/www\"".into());
        }
        self.reload.iter().for_each(|reload| reload.check(report_error));
    }
}

fn is_domain(name: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.trim_matches('-') == label
            && label.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
    };
    is_host(name) && name.contains('.') && name.split('.').all(is_label)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_stands_for_exactly_one_label() {
        assert!(covers("*.example.org", "WWW.Example.org") && covers("*.example.org", "*.example.org"));
        assert!(!covers("*.example.org", "example.org") && !covers("*.example.org", "a.b.example.org"));
        assert!(!covers("www.example.org", "*.example.org"));
    }
}
