//! Tells the faults that the next steps of a deployment explain already from those that it must still list.

use crate::commands::shared::servers::supplies::{NFT, RESTIC, SQLITE, Supplies};
use crate::json::{Finding, FindingKind};
use std::collections::BTreeSet;
use stead_proto::site::Site;

#[derive(Debug, Default)]
pub(super) struct Known {
    /// The paths of the secret files, and the names of the programs, that a server lacks.
    missing: BTreeSet<String>,
    failing_services: BTreeSet<String>,
    /// Whether the last version of the site waits for a package.
    pub(super) is_unfinished: bool,
}

impl Known {
    pub(super) fn new(supplies: &Supplies, failing_services: BTreeSet<String>) -> Self {
        Self {
            missing: supplies.missing_names().map(String::from).collect(),
            failing_services,
            is_unfinished: false,
        }
    }

    pub(super) fn explains(&self, site: &Site, fault: &Finding) -> bool {
        let lacks = |name: &str| self.missing.contains(name);
        let lacks_token = || site.token_files().into_iter().any(lacks);
        if fault.kind == FindingKind::Backup {
            let Some((_, spec)) = site.backups.iter().find(|(name, _)| fault.is_about(name.as_str())) else {
                let files =
                    site.offsite.iter().flat_map(|it| it.credentials_file.iter().chain([&it.password_file]));
                return files.into_iter().any(|file| lacks(file) || lacks(RESTIC));
            };
            return lacks(RESTIC)
                || lacks(SQLITE)
                || lacks(&spec.password_file)
                || spec.credentials_file.as_deref().is_some_and(lacks);
        }
        let lacks_ca =
            || site.certificates.values().any(|spec| spec.ca_root_file.as_deref().is_some_and(lacks));
        let causes = [
            (FindingKind::Setup, self.is_unfinished),
            (FindingKind::MissingFile, self.missing.iter().any(|name| name.starts_with('/'))),
            (FindingKind::Service, self.failing_services.iter().any(|name| fault.is_about(name))),
            (FindingKind::ErrorPage, !self.failing_services.is_empty()),
            (FindingKind::Certificate, lacks_token() || lacks_ca()),
            (FindingKind::Driver, lacks_token() || lacks(NFT)),
            (FindingKind::Routing, lacks_token()),
            (FindingKind::Files, lacks(SQLITE)),
        ];
        causes.contains(&(fault.kind, true))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::Severity::Fault;
    use crate::site_file::SiteFile;

    const SITE: &str = "[endpoint.www]\nhost = 'example.org'\nports = [80]\n\
        dns = { service = 'cloudflare', zone = 'example.org', token_file = '/etc/stead/dns.token' }\n";

    #[test]
    fn a_missing_token_explains_what_needs_it_and_no_fault_that_merely_names_it() {
        let site = SiteFile::parse("site.toml", SITE).unwrap().site;
        let known = Known { missing: ["/etc/stead/dns.token".into()].into(), ..Known::default() };
        let explains = |known: &Known, kind| {
            known.explains(&site, &Fault.finding(kind, "/etc/stead/dns.token was changed"))
        };
        assert!(explains(&known, FindingKind::MissingFile));
        assert!(explains(&known, FindingKind::Driver));
        assert!(!explains(&known, FindingKind::Host));
        assert!(!explains(&Known::default(), FindingKind::Driver));
    }
}
