//! Reads and writes host names and `dns = { … }`.

use super::toml_text::quoted;
use crate::files::document::{Table, Value};
use stead_node::dns::{SERVICES, is_safe, least_ttl_s, words};
use stead_proto::dns::{self, Dns};

/// The public host name, without a trailing dot.
pub(super) fn host(value: &Value<'_>) -> Option<String> {
    let text = value.text()?;
    let host = text.strip_suffix('.').unwrap_or(text);
    if !host.is_ascii() {
        value.complain("must be ASCII; write an international name in Punycode (\"xn--…\")");
    } else if host.contains("..") {
        value.complain("contains two dots in a row; write for example \"www.example.org\"");
    }
    Some(host.into())
}

pub(crate) fn dns(table: &Table<'_>) -> Option<Dns> {
    let service = table.require("service", "\"rfc2136\"").and_then(|value| {
        let word = value.text()?.to_ascii_lowercase();
        let least_s = least_ttl_s(&word);
        if least_s.is_none() {
            value.complain(format!("unknown DNS service {word:?}; write one of: {}", words()));
        }
        Some((word, least_s?))
    });
    let text = |value: Value<'_>| value.text().map(String::from);
    let zone = table.require("zone", "\"example.org\"").and_then(text);
    let ttl = table.get("ttl").and_then(|value| {
        let (least, most) = (dns::TTL_S.start() * 1_000, dns::TTL_S.end() * 1_000);
        let ms = value.ms(least..=most, "60s")?;
        if ms % 1_000 != 0 {
            value.complain("must be a whole number of seconds; write for example \"60s\"");
        }
        if let Some((word, least_s)) = service.as_ref().filter(|(_, least_s)| ms < least_s * 1_000) {
            value.complain(format!("{word} requires a TTL of at least {least_s} s; write \"{least_s}s\""));
        }
        Some(ms / 1_000)
    });
    let token_file = table.require("token_file", "\"/etc/stead/dns.key\"").and_then(text);
    let server = match service.as_ref().map(|(word, _)| word.as_str()) {
        Some("rfc2136") => table.require("server", "\"ns1.example.org\"").and_then(text),
        Some(word) if SERVICES.iter().any(|(own, _)| *own == word) => {
            table.get("server").and_then(|value| url(&value))
        }
        Some(_) => table.get("server").and_then(|value| {
            value.complain("not used with lexicon, which knows the service's address; remove this key");
            None
        }),
        None => table.get("server").and_then(text),
    };
    table.finish();
    Some(Dns {
        service: service?.0,
        zone: zone?.trim_end_matches('.').into(),
        ttl_s: ttl.unwrap_or(dns::TTL_S_DEFAULT),
        token_file: token_file?,
        server,
    })
}

/// An API URL that overrides the service's public one.
pub(crate) fn url(value: &Value<'_>) -> Option<String> {
    let url = value.text()?;
    if !is_safe(url) {
        value.complain("the token would be sent in clear text; write \"https://…\", or remove this key");
    }
    Some(url.into())
}

pub(crate) fn write_dns(Dns { service, zone, ttl_s, token_file, server }: &Dns) -> String {
    let [service, zone, token_file] = [service, zone, token_file].map(|text| quoted(text));
    let (ttl, server) = (quoted(&format!("{ttl_s}s")), server.as_deref().map(quoted));
    let server = server.map(|server| format!(", server = {server}")).unwrap_or_default();
    format!("{{ service = {service}, zone = {zone}, ttl = {ttl}, token_file = {token_file}{server} }}")
}
