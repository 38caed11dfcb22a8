//! Checks a name before an endpoint uses it. Changes nothing.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;

use stead_proto::dns::{Dns, Obstacle, Records, Step, Writer};
use stead_proto::id::ClusterId;
use stead_proto::plan::Epoch;
use stead_proto::time::Span;

use super::name_servers::NameServers;
use super::{SERVICES, open};

/// The results of the check, as messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// Problems that prevent failover, with their remedies.
    pub warnings: Vec<String>,
    pub notes: Vec<String>,
}

/// The warnings of [`inspect`].
#[must_use]
pub fn survey(dns: &Dns, host: &str, servers: &BTreeSet<IpAddr>) -> Vec<String> {
    inspect(dns, host, servers).warnings
}

/// `servers` are the addresses of all candidate holders. Queries the name servers, and also the DNS service
/// if the token file exists on this machine.
#[must_use]
pub fn inspect(dns: &Dns, host: &str, servers: &BTreeSet<IpAddr>) -> Findings {
    let (mut found, mut notes) = (Vec::new(), Vec::new());
    if Path::new(&dns.token_file).exists() {
        let asked = open(dns, host)
            .and_then(|mut service| Ok((service.read()?, service.may_change(), service.is_proxied())));
        match asked {
            Ok((records, may_change, is_proxied)) => {
                notes.extend(is_proxied.then(|| {
                    format!("{host} is behind the service's proxy: visitors follow a move whatever the TTL")
                }));
                found.extend(unknown_host_warning(&records, servers));
                found.extend(may_change.err().map(|failure| failure.to_string()));
            }
            Err(failure) => found.push(failure.to_string()),
        }
    }
    let name_servers = match NameServers::find(dns) {
        Ok(name_servers) => name_servers,
        Err(why) => {
            found.push(why.to_string());
            return Findings { warnings: found, notes };
        }
    };
    // With `server`, the name servers may be secondaries of a hidden primary.
    let is_comparable = dns.server.is_none() && SERVICES.iter().any(|(own, _)| *own == dns.service);
    if let Some(service) = name_servers.service().filter(|service| is_comparable && *service != dns.service) {
        found.push(format!(
            "the name servers of {} belong to {service}: set service = \"{service}\"",
            dns.zone
        ));
    }
    // Hosted services sign changes by themselves.
    if dns.service == "rfc2136" && name_servers.is_signed(&dns.zone) {
        notes.push(format!("{} uses DNSSEC: its primary has to sign updates itself, or resolvers will reject the new address", dns.zone));
    }
    found.extend(name_servers.on(servers).map(|(name, address)| {
        format!(
            "the name server {name} of the zone {} runs on one of your servers ({address}): if that \
             server fails, some visitors cannot resolve the name. Serve the zone from elsewhere too",
            dns.zone
        )
    }));
    match name_servers.query_records(host) {
        // Cloudflare may return the addresses of its proxy.
        Ok(Some(_)) if dns.service == "cloudflare" => {}
        Ok(Some(records)) => {
            found.extend(unknown_host_warning(&records, servers));
            let is_unknown = |address: &&IpAddr| address.is_ipv6() && !servers.contains(*address);
            found.extend(records.addresses.iter().find(is_unknown).filter(|_| !servers.is_empty()).map(
                |address| {
                    format!(
                        "{host} has the IPv6 address {address}, which the mesh does not know: set `public` \
                     in agent.toml on each server. Otherwise only the IPv4 address moves, and the IPv6 \
                     address is removed"
                    )
                },
            ));
            found.extend((!records.addresses.is_empty() && records.ttl_s > dns.ttl_s).then(|| {
                format!(
                    "resolvers may cache the current address of {host} for {} s: for that long after the \
                     first change, some visitors still reach the old server",
                    records.ttl_s
                )
            }));
        }
        Ok(None) => found.push(format!("no name server of the zone {} answers", dns.zone)),
        Err(why) => found.push(why.to_string()),
    }
    found.dedup();
    Findings { warnings: found, notes }
}

/// The addresses in the records of `host`; none if that cannot be found out. The DNS service is asked first, because the
/// name servers of a proxy return its own addresses.
#[must_use]
pub fn addresses_of(dns: &Dns, host: &str) -> BTreeSet<IpAddr> {
    let of_service = open(dns, host).and_then(|mut service| service.read()).ok();
    let records = of_service.or_else(|| NameServers::find(dns).ok()?.query_records(host).ok()?);
    records.map(|records| records.addresses).unwrap_or_default()
}

/// A warning if the name points to an unknown host. Skipped if `servers` is empty.
fn unknown_host_warning(records: &Records, servers: &BTreeSet<IpAddr>) -> Option<String> {
    if servers.is_empty() {
        return None;
    }
    let mut writer = Writer::new(ClusterId([0; 32]), Epoch::last_of(u64::MAX), BTreeSet::new(), 0);
    match writer.next(records, Span::ZERO, servers) {
        Step::Stop(obstacle @ Obstacle::Stranger(_)) => Some(obstacle.to_string()),
        // This writer has a dummy mesh ID, so even our own mark looks foreign to it.
        Step::Stop(_) | Step::Rest | Step::Write(_) => None,
    }
}
