//! Reads and writes `[endpoint.NAME]`.

use super::domain::{dns, host, url, write_dns};
use super::toml_text::{Lines, account, key, list, names, quoted};
use crate::features::forwarding;
use crate::files::document::{Table, Value, ms_text};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv6Addr};
use stead_node::floating::{PROVIDERS, REGIONS, is_identifier};
use stead_proto::features::placement::spec::Placement;
use stead_proto::floating_ip::FloatingIp;
use stead_proto::id::Name;
use stead_proto::limits::{LEASE_MAX, LEASE_MIN};
use stead_proto::site::lease_mode::LeaseMode;
use stead_proto::site::{Driver, EndpointSpec};

/// The usual length of each profile's lease in milliseconds, and how that changes.
pub(crate) const PROFILES: [(&str, (u32, LeaseMode)); 2] =
    [("default", (350, LeaseMode::Fixed)), ("lan", (80, LeaseMode::Lan))];
/// Without `lease` and `profile`.
const AUTO: (u32, LeaseMode) = (350, LeaseMode::Auto);

/// Parses the endpoint with index `place`. Invalid values are reported and replaced by placeholders.
pub(crate) fn read(place: usize, table: Table<'_>) -> EndpointSpec {
    let dns = table.get("dns").map(|value| value.table().map(|table| dns(&table)));
    let ports = table.require("ports", "[80, 443]").and_then(|value| ports(&value));
    let host = table.get("host").and_then(|value| host(&value));
    let services = table.get("services").and_then(|value| value.parse_all::<Name>("name", "[\"web\"]"));
    let prefer = table.get("prefer").and_then(|value| value.parse_all::<Name>("name", "[\"a\"]"));
    let floating = table.get("floating-ip").map(|value| value.table().map(|table| floating_ip(&table)));
    let forward = forwarding::section::read(&table, dns.is_some() && floating.is_none());
    let driver = driver(&table, dns.is_some() || floating.is_some());
    let has_tunnel = table.get("tunnel").is_some();
    let address = match &dns {
        _ if floating.is_some() => {
            table.require("address", "\"203.0.113.10\"").and_then(|value| address_of(&value))
        }
        None if has_tunnel => {
            table
                .get("address")
                .iter()
                .for_each(|value| value.complain("a tunnel has no address; remove this key"));
            host.as_deref().map(stead_proto::dns::placeholder_address)
        }
        None => table.require("address", "\"192.0.2.10\"").and_then(|value| address_of(&value)),
        Some(_) => {
            if let Some(value) = table.get("address") {
                value.complain(
                    "not used with `dns`, which points the name at the holder's own address; remove this \
                     key",
                );
            }
            host.as_deref().map(stead_proto::dns::placeholder_address)
        }
    };
    let (dns, floating) = (dns.flatten().flatten(), floating.flatten().flatten());
    let aliases = table.get("aliases").map(|value| super::aliases::read(&value, dns.as_ref()));
    let driver = match (floating, dns) {
        (Some(floating), dns) => Some(Driver::FloatingIp(FloatingIp { dns, ..floating })),
        (None, Some(dns)) => Some(Driver::Dns(dns)),
        (None, None) => driver,
    };
    let mut services = BTreeSet::from_iter(services.unwrap_or_default());
    if let Some(Driver::Tunnel(connector)) = &driver {
        services.insert(connector.clone());
    }
    // An invalid `dns` is reported already.
    let forward = forward.filter(|_| driver.is_some());
    let (lease_ms, lease_mode) = lease(&table);
    let holding = table.get("holding").and_then(|value| value.table()).map(super::holding::read);
    table.finish();
    EndpointSpec {
        address: address.unwrap_or_else(|| placeholder_address(place)),
        ports: ports.unwrap_or_else(|| vec![80]),
        host,
        services,
        driver: driver.unwrap_or(Driver::Vip),
        lease_ms,
        prefer: prefer.unwrap_or_default(),
        holding: holding.unwrap_or_default(),
        forward,
        aliases: aliases.unwrap_or_default(),
        lease_mode,
    }
}

/// Parses a single address. Unlike in keepalived, each address moves separately and needs its own endpoint.
fn address_of(value: &Value<'_>) -> Option<IpAddr> {
    const EXAMPLE: &str = "\"192.0.2.10\"";
    if !value.is_list() {
        return value.parse("address", EXAMPLE);
    }
    let addresses: Vec<IpAddr> = value.parse_all("address", EXAMPLE)?;
    let [first, others @ ..] = addresses.as_slice() else {
        value.complain(format!("the list is empty; write for example {EXAMPLE}"));
        return None;
    };
    if others.is_empty() {
        return Some(*first);
    }
    let endpoint = value.key().trim_end_matches(".address");
    let more =
        others.iter().zip(2..).map(|(other, place)| format!("[{endpoint}-{place}] address = \"{other}\""));
    let more: Vec<String> = more.collect();
    value.complain(format!(
        "an endpoint has only one address; write address = \"{first}\" here, and add an endpoint with \
         the same ports and services for each other address: {}",
        more.join(", ")
    ));
    None
}

/// A unique placeholder address, so that an invalid address is not also reported as a duplicate.
fn placeholder_address(place: usize) -> IpAddr {
    let place = u16::try_from(place).unwrap_or(u16::MAX);
    Ipv6Addr::new(0x2001, 0xdb8, 0xffff, 0xffff, 0xffff, 0xffff, 0xffff, place).into()
}

fn ports(value: &Value<'_>) -> Option<Vec<u16>> {
    let items = value.list("[80, 443]")?;
    let ports: Vec<Option<u16>> = items.iter().map(|item| item.number(1..=u16::MAX)).collect();
    if ports.is_empty() {
        value.complain("the list is empty; add the ports that visitors use, such as [80, 443]");
        return None;
    }
    ports.into_iter().collect()
}

fn floating_ip(table: &Table<'_>) -> Option<FloatingIp> {
    let service = table.require("service", "\"hetzner\"").and_then(|value| {
        let word = value.text()?.to_ascii_lowercase();
        let is_known = PROVIDERS.contains(&word.as_str());
        if !is_known {
            let known = PROVIDERS.join(", ");
            value.complain(format!("unknown floating IP provider {word:?}; write one of: {known}"));
        }
        is_known.then_some(word)
    });
    let text = |value: Value<'_>| value.text().map(String::from);
    let token_file = table.require("token_file", "\"/etc/stead/hetzner.token\"").and_then(text);
    let server = table.get("server").and_then(|value| url(&value));
    let region = region(table, service.as_deref());
    table.finish();
    Some(FloatingIp { service: service?, token_file: token_file?, server, dns: None, region })
}

/// The region, if the provider requires one.
pub(crate) fn region(table: &Table<'_>, service: Option<&str>) -> Option<String> {
    let Some((_, example)) = REGIONS.iter().find(|(provider, _)| Some(*provider) == service) else {
        table.get("region")?.complain(format!("{} needs no region; remove this key", service?));
        return None;
    };
    let value = table.require("region", &format!("{example:?}"))?;
    let region = value.text()?.trim().to_ascii_lowercase();
    if !is_identifier(&region) {
        value.complain(format!("expected a region, such as {example:?}"));
    }
    Some(region)
}

fn driver(table: &Table<'_>, is_routed: bool) -> Option<Driver> {
    let named = table.get("driver").and_then(|value| Some((value.text()?, value)));
    let command = table.get("exec").and_then(|value| value.texts("[\"/usr/local/bin/move\"]"));
    if is_routed {
        for key in ["driver", "exec", "tunnel"] {
            if let Some(value) = table.get(key) {
                value.complain(
                    "cannot be combined with `dns` or `floating-ip`; keep only one way to move the endpoint",
                );
            }
        }
        return None;
    }
    if let Some(value) = table.get("tunnel") {
        if named.is_some() || command.is_some() {
            value.complain(
                "cannot be combined with `driver` or `exec`; keep only one way to move the endpoint",
            );
        }
        return value.parse("name", "\"connector\"").map(Driver::Tunnel);
    }
    match (named, command) {
        (None, None) | (Some(("vip", _)), None) => Some(Driver::Vip),
        (None | Some(("exec", _)), Some(command)) => Some(Driver::Exec(command)),
        (Some(("exec", value)), None) => {
            value.complain("\"exec\" requires a command; add for example exec = [\"/usr/local/bin/move\"]");
            None
        }
        (Some(("vip", value)), Some(_)) => {
            value.complain("\"vip\" runs no command; remove either `driver` or `exec`");
            None
        }
        (Some((other, value)), _) => {
            value.complain(format!(
                "unknown driver {other:?}; write \"vip\", or use exec = [\"/usr/local/bin/move\"] instead"
            ));
            None
        }
    }
}

fn lease(table: &Table<'_>) -> (u32, LeaseMode) {
    let allowed = |ms: u64| u32::try_from(ms).unwrap_or(u32::MAX);
    let lease = table.get("lease");
    let profile = table.get("profile").and_then(|value| profile(&value));
    if let (Some(value), Some(_)) = (&lease, &profile) {
        value.complain("`profile` also sets the lease; remove either `lease` or `profile`");
    }
    lease
        .and_then(|value| value.ms(allowed(LEASE_MIN.as_ms())..=allowed(LEASE_MAX.as_ms()), "350ms"))
        .map(|ms| (ms, LeaseMode::Fixed))
        .or(profile)
        .unwrap_or(AUTO)
}

fn profile(value: &Value<'_>) -> Option<(u32, LeaseMode)> {
    let text = value.text()?;
    let known = PROFILES.iter().find(|(name, _)| *name == text).map(|(_, lease)| *lease);
    if known.is_none() {
        value.complain(format!(
            "unknown profile {text:?}; write \"lan\" for servers on one fast network, or remove this key: the lease \
             then follows the network"
        ));
    }
    known
}

pub(crate) fn write(name: &Name, spec: &EndpointSpec, placement: Option<&Placement>) -> String {
    let mut lines = Lines::under(&format!("[endpoint.{}]", key(name)));
    placement.iter().for_each(|it| crate::features::placement::section::write(&mut lines, it));
    if !matches!(spec.driver, Driver::Dns(_) | Driver::Tunnel(_)) {
        lines.set("address", quoted(&spec.address.to_string()));
    }
    let ports: Vec<String> = spec.ports.iter().map(u16::to_string).collect();
    lines.set("ports", format!("[{}]", ports.join(", ")));
    if let Some(host) = &spec.host {
        lines.set("host", quoted(host));
    }
    if !spec.aliases.is_empty() {
        lines.set("aliases", super::aliases::write(&spec.aliases));
    }
    lines.set("services", names(spec.services.iter()));
    match &spec.driver {
        Driver::Vip => lines.set("driver", quoted("vip")),
        Driver::Exec(command) => lines.set("exec", list(command)),
        Driver::Tunnel(connector) => lines.set("tunnel", quoted(connector.as_str())),
        Driver::FloatingIp(FloatingIp { service, token_file, server, dns: name, region }) => {
            lines.set(
                "floating-ip",
                account(service, token_file, &[("server", server.as_ref()), ("region", region.as_ref())]),
            );
            name.iter().for_each(|name| lines.set("dns", write_dns(name)));
        }
        Driver::Dns(name) => {
            lines.set("dns", write_dns(name));
            lines.set("forward", spec.forward.is_some());
        }
    }
    spec.forward.iter().for_each(|forward| forwarding::section::write(&mut lines, forward));
    match spec.lease_mode {
        LeaseMode::Fixed => lines.set("lease", quoted(&ms_text(spec.lease_ms))),
        LeaseMode::Lan => lines.set("profile", quoted("lan")),
        LeaseMode::Auto => {}
    }
    lines.set("prefer", names(spec.prefer.iter()));
    lines.0.push_str(&format!("\n[endpoint.{}.holding]\n", key(name)));
    lines.set("title", quoted(&spec.holding.title));
    lines.set("message", quoted(&spec.holding.message));
    lines.set("retry_after", quoted(&format!("{}s", spec.holding.retry_after_s)));
    lines.set_texts([("language", spec.holding.language.as_ref())]);
    for (language, text) in &spec.holding.translations {
        let (title, message) = (quoted(&text.title), quoted(&text.message));
        lines.set(&format!("in.{language}"), format!("{{ title = {title}, message = {message} }}"));
    }
    lines.0
}
