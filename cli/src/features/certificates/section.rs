//! Reads and writes `[certificate.NAME]`.

use crate::files::document::Table;
use crate::files::site_file::toml_text::{Lines, key, list, quoted};
use crate::files::site_file::{domain, reload};
use std::collections::BTreeSet;
use stead_proto::dns::{Dns, TTL_S_DEFAULT, is_within};
use stead_proto::features::certificates::spec::{CertificateSpec, LETS_ENCRYPT};
use stead_proto::id::Name;
use stead_proto::site::{EndpointSpec, Site};

const NAMES_EXAMPLE: &str = "[\"example.org\", \"www.example.org\"]";
const DNS_EXAMPLE: &str =
    "{ service = \"cloudflare\", zone = \"example.org\", token_file = \"/etc/stead/dns.token\" }";

/// Invalid values are reported and replaced by placeholders, so that the other keys are still checked.
pub(crate) fn read(table: &Table<'_>, site: &Site) -> CertificateSpec {
    let names = table.require("names", NAMES_EXAMPLE).and_then(|value| value.texts(NAMES_EXAMPLE));
    let normal = |name: &String| name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase();
    let names: Option<BTreeSet<String>> = names.map(|names| names.iter().map(normal).collect());
    let dns = match table.get("dns") {
        Some(value) => value.table().and_then(|table| domain::dns(&table)),
        None => names.as_ref().and_then(|names| inherited_dns(table, site, names)),
    };
    let (names, dns) = names.zip(dns).unwrap_or_else(placeholder);
    let text = |key| table.get(key).and_then(|value| value.text()).map(String::from);
    let spec = CertificateSpec {
        names,
        dns,
        ca: text("ca").unwrap_or_else(|| LETS_ENCRYPT.into()),
        ca_root_file: text("ca_root_file"),
        directory: text("directory"),
        group: text("group"),
        reload: table.get("reload").and_then(|value| reload::read(&value.table()?)),
        certbot: text("certbot"),
    };
    table.finish();
    spec
}

/// The service of the endpoint whose zone holds most of the names, and of those the innermost zone.
fn inherited_dns(table: &Table<'_>, site: &Site, names: &BTreeSet<String>) -> Option<Dns> {
    let held = |dns: &Dns| names.iter().filter(|name| is_within(name, &dns.zone)).count();
    let services = site.endpoints.values().flat_map(EndpointSpec::domains).map(|(dns, _)| dns);
    let best = services
        .max_by_key(|dns| (held(dns), dns.zone.len()))
        .filter(|dns| held(dns) > 0 || names.is_empty());
    if best.is_none() {
        table.complain(
            "",
            format!("no endpoint has `dns` for these names; add for example dns = {DNS_EXAMPLE}"),
        );
    }
    best.cloned()
}

fn placeholder() -> (BTreeSet<String>, Dns) {
    let zone = String::from("example.org");
    let names = [zone.clone()].into();
    (names, Dns { service: String::new(), zone, ttl_s: TTL_S_DEFAULT, token_file: "/".into(), server: None })
}

pub(crate) fn write(name: &Name, spec: &CertificateSpec) -> String {
    let mut lines = Lines::under(&format!("[certificate.{}]", key(name)));
    lines.set("names", list(&Vec::from_iter(spec.names.iter().cloned())));
    lines.set("dns", domain::write_dns(&spec.dns));
    lines.set("ca", quoted(&spec.ca));
    let CertificateSpec { ca_root_file, directory, group, certbot, .. } = spec;
    lines.set_texts([
        ("ca_root_file", ca_root_file.as_ref()),
        ("directory", directory.as_ref()),
        ("group", group.as_ref()),
        ("certbot", certbot.as_ref()),
    ]);
    spec.reload.iter().for_each(|how| lines.set("reload", reload::write(how)));
    lines.0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::site_file::{SiteFile, write};

    const ENDPOINT: &str = "[endpoint.www]\nhost = 'www.example.org'\nports = [443]\n\
                            dns = { service = 'hetzner', zone = 'example.org', token_file = '/etc/stead/dns.token' }\n";

    #[test]
    fn names_alone_mean_lets_encrypt_and_the_dns_service_of_their_endpoint() {
        let text = format!("{ENDPOINT}[certificate.www]\nnames = ['WWW.example.org.', 'example.org']\n");
        let site = SiteFile::parse("site.toml", &text).unwrap().site;
        let spec = site.certificates.values().next().unwrap();
        assert_eq!(Vec::from_iter(&spec.names), ["example.org", "www.example.org"]);
        assert_eq!((spec.dns.service.as_str(), spec.ca.as_str()), ("hetzner", LETS_ENCRYPT));
    }

    #[test]
    fn every_key_is_written_back() {
        let text = "[certificate.'a.b']\nnames = ['*.example.net']\nca = 'https://ca.example.net:14000/dir'\n\
                    ca_root_file = '/etc/ca.pem'\ndirectory = '/srv/tls'\ngroup = 'caddy'\nreload.command = ['/bin/true']\n\
                    certbot = '/etc/letsencrypt/live/a'\n\
                    dns = { service = 'vultr', zone = 'example.net', token_file = '/etc/stead/net.token' }\n";
        let site = SiteFile::parse("site.toml", text).unwrap().site;
        assert_eq!(SiteFile::parse("again.toml", &write(&site)).unwrap().site, site);
        assert_eq!(site.token_files(), ["/etc/stead/net.token"].into());
    }

    #[test]
    fn all_errors_of_certificates_are_reported_at_once() {
        let text = format!(
            "{ENDPOINT}[certificate.a]\nnames = ['*.example.org', 'a.example.org', 'a_b.example.org', 'example.com']\n\
             ca = 'http://ca.example.org'\ngroup = 'caddy'\nreload.unit = '--all'\n\
             [certificate.b]\nnames = ['example.net']\ndirectory = '/srv/tls'\nca_root_file = 'ca.pem'\nreload.command = ['nginx']\n\
             [certificate.c]\nnames = []\ndirectory = '/srv/tls/'\nreload = {{}}\n\
             [certificate.d]\nname = 'example.org'\n"
        );
        let problems = SiteFile::parse("site.toml", &text).unwrap_err();
        insta::assert_snapshot!(problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"));
    }
}
