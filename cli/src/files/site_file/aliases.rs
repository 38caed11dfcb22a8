//! Reads and writes `aliases` of an endpoint.

use super::domain::{dns, host, write_dns};
use super::toml_text::quoted;
use crate::files::document::Value;
use stead_proto::dns::{Dns, is_within};
use stead_proto::site::aliases::Alias;

/// `main` is the DNS service of the endpoint's `host`.
pub(super) fn read(value: &Value<'_>, main: Option<&Dns>) -> Vec<Alias> {
    let items = value.list("[\"example.net\"]").unwrap_or_default();
    items.iter().filter_map(|item| alias(item, main)).collect()
}

fn alias(item: &Value<'_>, main: Option<&Dns>) -> Option<Alias> {
    if !item.is_table() {
        return host(item).map(|host| beside(host, None, main));
    }
    let table = item.table()?;
    let name = table.require("host", "\"example.net\"").and_then(|value| host(&value));
    let zone = table.get("zone").and_then(|value| host(&value));
    let own = table.get("dns");
    table.finish();
    if zone.is_some() && (own.is_some() || main.is_none()) {
        table.complain("zone", "only for a name at the endpoint's DNS service; remove this key");
    }
    match own {
        Some(value) if value.is_table() => Some(Alias { host: name?, dns: Some(dns(&value.table()?)?) }),
        Some(value) if !value.flag()? => Some(Alias { host: name?, dns: None }),
        Some(_) | None => Some(beside(name?, zone, main)),
    }
}

/// A name at the endpoint's DNS service. Outside the endpoint's zone, it is taken for a zone of its own, without `www.`.
fn beside(host: String, zone: Option<String>, main: Option<&Dns>) -> Alias {
    let dns = main.map(|main| {
        let bare = host.to_ascii_lowercase().trim_start_matches("www.").to_owned();
        let usual = if is_within(&host, &main.zone) { main.zone.clone() } else { bare };
        Dns { zone: zone.unwrap_or(usual), ..main.clone() }
    });
    Alias { host, dns }
}

pub(super) fn write(aliases: &[Alias]) -> String {
    let line = |Alias { host, dns }: &Alias| {
        let dns = dns.as_ref().map_or_else(|| "false".into(), write_dns);
        format!("    {{ host = {}, dns = {dns} }},\n", quoted(host))
    };
    format!("[\n{}]", aliases.iter().map(line).collect::<String>())
}

#[cfg(test)]
mod tests {
    use crate::files::site_file::{SiteFile, write};

    const ENDPOINT: &str = "[endpoint.www]\nhost = 'example.org'\nports = [443]\n\
                            dns = { service = 'hetzner', zone = 'example.org', token_file = '/etc/stead/dns.token' }\n";

    #[test]
    fn each_alias_gets_a_zone_a_page_and_the_service_of_its_certificate() {
        let text = format!(
            "{ENDPOINT}aliases = ['shop.example.org', 'WWW.Example.net.', {{ host = 'a.example.com', zone = 'example.com' }}, \
             {{ host = 'www.example.org', dns = false }}, \
             {{ host = 'example.de', dns = {{ service = 'vultr', zone = 'example.de', token_file = '/de.token' }} }}]\n\
             [certificate.de]\nnames = ['example.de']\n"
        );
        let site = SiteFile::parse("site.toml", &text).unwrap().site;
        let (name, spec) = site.endpoints.first_key_value().unwrap();
        let zones = Vec::from_iter(spec.domains().map(|(dns, _)| dns.zone.as_str()));
        assert_eq!(zones, ["example.org", "example.org", "example.net", "example.com", "example.de"]);
        assert_eq!(site.token_files(), ["/de.token", "/etc/stead/dns.token"].into());
        assert_eq!(site.pages_of(name).get(2).unwrap().to_string(), "https://www.example.net/");
        assert_eq!(site.certificates.values().next().unwrap().dns.service, "vultr");
        assert_eq!(SiteFile::parse("again.toml", &write(&site)).unwrap().site, site);
    }

    #[test]
    fn all_errors_of_aliases_are_reported_at_once() {
        let text = format!(
            "{ENDPOINT}aliases = ['Example.org', '*.example.org', 'https://example.net', 7, {{ name = 'a.net' }}, \
             {{ host = 'a.example.com', zone = 'example.de' }}]\n\
             [endpoint.shop]\nhost = 'example.de'\nports = [443]\n\
             dns = {{ service = 'vultr', zone = 'example.de', token_file = '/de.token' }}\n"
        );
        let problems = SiteFile::parse("site.toml", &text).unwrap_err();
        insta::assert_snapshot!(problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"));
    }
}
