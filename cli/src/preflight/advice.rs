//! Recommends a driver for the servers' providers, and describes the risk of its token. No I/O.

use std::collections::BTreeSet;

use stead_node::dns::Findings;
use stead_node::floating::REGIONS;
use stead_proto::dns::CONDITIONAL;
use stead_proto::site::{Driver, Site};

use super::Server;

/// Maps the DMI system vendor of a provider's virtual servers to its `service` name.
const VENDORS: [(&str, &str); 5] = [
    ("Amazon EC2", "aws"),
    ("DigitalOcean", "digitalocean"),
    ("Hetzner", "hetzner"),
    ("Scaleway", "scaleway"),
    ("Vultr", "vultr"),
];

pub(super) fn for_site(site: &Site, servers: &[Server]) -> Findings {
    let serving = || servers.iter().filter(|server| server.role.serves());
    let known = || serving().filter_map(|server| Some((server, provider_of(&server.vendor)?)));
    let proposal = proposal(&serving().map(|server| provider_of(&server.vendor)).collect());
    let mut found = Findings::default();
    for (name, spec) in &site.endpoints {
        let unreached = known().find(|(_, service)| match &spec.driver {
            Driver::Vip => true,
            // Dedicated servers (`hetzner-robot`) may also report Hetzner as their vendor.
            Driver::FloatingIp(floating) => floating.dns.is_none() && !floating.service.starts_with(service),
            Driver::Dns(_) | Driver::Exec(_) | Driver::Tunnel(_) => false,
        });
        found.warnings.extend(unreached.map(|(server, _)| {
            format!(
                "endpoint {name}: {} runs at {}, which will probably not route {} to it. Use {proposal}",
                server.name, server.vendor, spec.address
            )
        }));
    }
    if site.endpoints.is_empty() && known().next().is_some() {
        found
            .notes
            .push(format!("to move a site between these servers, configure its endpoint with {proposal}"));
    }
    if servers.iter().filter(|server| server.role.votes()).count() == 2 && site.charter.tiebreaker.is_none() {
        let mut domains = site.endpoints.iter().filter_map(|(name, spec)| Some((name, spec.domain()?.0)));
        found.notes.extend(domains.find(|(_, dns)| CONDITIONAL.contains(&dns.service.as_str())).map(
            |(name, _)| {
                format!(
                    "with only two voters, the site goes down if the serving one fails. Add a witness \
                 (takeover within 1 s), or write tiebreaker = \"{name}\" under [charter] (about 6 s)"
                )
            },
        ));
    }
    found
}

/// Describes what an intruder can do with the token, on a server that has it.
pub(super) fn token_risk(service: &str) -> Option<String> {
    let reach = match service {
        "cloudflare" => "change every record of the zone, including mail records",
        "digitalocean" => "change every domain or reserved IP of the team, within its scopes",
        "hetzner" | "scaleway" => "delete every server of its project",
        "hetzner-robot" | "vultr" => "fully control every server of the account",
        "aws" | "ovh" | "rfc2136" | "route53" => {
            "do everything that its policy allows: restrict the policy to this endpoint"
        }
        _ => return None,
    };
    Some(format!("an intruder on a server that has the {service} token can {reach}"))
}

pub(crate) fn provider_of(vendor: &str) -> Option<&'static str> {
    VENDORS.iter().find(|(known, _)| *known == vendor).map(|(_, service)| *service)
}

fn proposal(services: &BTreeSet<Option<&str>>) -> String {
    let (1, Some(Some(service))) = (services.len(), services.first()) else {
        return "`dns`, which works across providers".into();
    };
    let region =
        if REGIONS.iter().any(|(provider, _)| provider == service) { ", region = \"…\"" } else { "" };
    format!(
        "floating-ip = {{ service = \"{service}\"{region}, token_file = \"/etc/stead/{service}.token\" }}, or `dns`"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::site_file::SiteFile;
    use stead_proto::roster::Role;

    const VIP: &str = "[endpoint.www]\naddress = '203.0.113.10'\nports = [80]\n";

    fn advice(site: &str, vendors: [&str; 2]) -> String {
        let server = |(name, vendor): (&str, &str)| Server {
            name: name.parse().unwrap(),
            role: Role::Voter,
            addresses: Vec::new(),
            vendor: vendor.into(),
        };
        let servers: Vec<Server> = ["a", "b"].into_iter().zip(vendors).map(server).collect();
        let found = for_site(&SiteFile::parse("site.toml", site).unwrap().site, &servers);
        [found.warnings, found.notes].concat().concat()
    }

    #[test]
    fn the_driver_that_fits_the_providers_is_proposed() {
        assert_eq!(advice(VIP, ["QEMU", ""]), "");
        insta::assert_snapshot!(advice(VIP, ["Hetzner", "Hetzner"]), @r#"endpoint www: a runs at Hetzner, which will probably not route 203.0.113.10 to it. Use floating-ip = { service = "hetzner", token_file = "/etc/stead/hetzner.token" }, or `dns`"#);
        insta::assert_snapshot!(advice("", ["Amazon EC2", "Amazon EC2"]), @r#"to move a site between these servers, configure its endpoint with floating-ip = { service = "aws", region = "…", token_file = "/etc/stead/aws.token" }, or `dns`"#);
        let floating = format!("{VIP}floating-ip = {{ service = 'hetzner', token_file = '/t' }}");
        assert_eq!(advice(&floating, ["Hetzner", "Hetzner"]), "");
        let mixed = advice(&floating, ["Hetzner", "Vultr"]);
        insta::assert_snapshot!(mixed, @"endpoint www: b runs at Vultr, which will probably not route 203.0.113.10 to it. Use `dns`, which works across providers");
    }

    #[test]
    fn a_tiebreaker_is_suggested_for_two_voters_without_one() {
        let site = include_str!("../../../deploy/examples/domain.toml");
        assert!(advice(site, ["", ""]).contains("tiebreaker = \"www\""));
        assert_eq!(advice(&format!("{site}[charter]\ntiebreaker = 'www'"), ["", ""]), "");
    }
}
