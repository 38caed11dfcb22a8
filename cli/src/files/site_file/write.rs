//! Generates a `site.toml` for site versions whose source file was not stored.
//!
//! **Invariant.** The output parses to the same site.

use super::{charter, endpoint, guard, service, tokens, watch};
use crate::features::{
    absence, abuse, backup, certificates, configuration, database, fence, files, firewall, integrity, notify,
    pages, rebuild, release, status_page,
};
use stead_proto::site::Site;

#[must_use]
pub fn write(site: &Site) -> String {
    let mut sections: Vec<String> = site.services.values().map(service::write).collect();
    sections.extend(
        site.endpoints.iter().map(|(name, spec)| endpoint::write(name, spec, site.placement.get(name))),
    );
    sections.extend(site.pages.iter().map(|(name, spec)| pages::section::write(name, spec)));
    sections.extend(site.certificates.iter().map(|(name, spec)| certificates::section::write(name, spec)));
    sections.extend(site.databases.iter().map(|(name, spec)| database::section::write(name, spec)));
    sections.extend(site.files.iter().map(|(name, spec)| files::section::write(name, spec)));
    sections.extend(site.backups.iter().map(|(name, spec)| backup::section::write(name, spec)));
    sections.extend(site.offsite.as_deref().map(backup::section::write_offsite));
    sections.extend([charter::write(&site.charter), guard::write(&site.guard), watch::write(&site.watch)]);
    sections.extend(site.firewall.as_ref().map(firewall::section::write));
    sections.extend(integrity::section::write(&site.integrity));
    sections.extend(site.fence.as_ref().map(fence::section::write));
    sections.extend(site.notify.iter().map(|(name, channel)| notify::section::write(name, channel)));
    sections.extend(site.heartbeats.iter().map(|(name, it)| notify::section::write_heartbeat(name, it)));
    sections.extend(site.configuration.iter().map(|(name, spec)| configuration::section::write(name, spec)));
    sections.extend(site.release.as_deref().map(release::section::write));
    sections.extend(site.accounting.as_ref().map(absence::section::write));
    sections.extend(absence::section::write_waivers(&site.away));
    sections.extend(site.rebuild.as_deref().map(rebuild::section::write));
    sections.extend(site.status.as_deref().map(status_page::section::write));
    sections.extend(site.abuse.as_deref().map(abuse::section::write));
    sections.extend(site.tokens.as_deref().map(tokens::write));
    sections.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::site_file::SiteFile;

    #[test]
    fn a_generated_file_parses_to_the_same_site() {
        let example = include_str!("example.toml").replace("[service.queue]", "[service.\"queue.v2\"]");
        let example = example.replace("[\"queue\"]", "[\"queue.v2\"]");
        let site = SiteFile::parse("site.toml", &example).unwrap().site;
        assert_eq!(SiteFile::parse("again.toml", &write(&site)).unwrap().site, site);
        assert_eq!(SiteFile::parse("again.toml", &write(&Site::default())).unwrap().site, Site::default());
    }
}
