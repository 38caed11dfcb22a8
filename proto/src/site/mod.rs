//! The site: its services, its endpoints, and the policies for what the mesh may do without an operator.
//!
//! A [`Site`] that passes [`Site::check`] can be served. Parsing files, with their lines and units, is done
//! by the CLI.

pub mod aliases;
pub mod answers;
pub mod bans;
mod charter;
pub mod dns;
mod driver;
pub mod floating_ip;
pub mod guard;
pub mod hang;
pub mod health;
pub mod holding;
pub mod lease_mode;
mod ports;
mod reload;
pub mod tokens;
pub mod values;
mod watch;

pub use charter::MembershipPolicy;
pub use driver::Driver;
pub use holding::HoldingText;
pub use ports::Ports;
pub use reload::Reload;
pub use watch::Watch;
pub mod service;

use crate::codec::versions::{MeshVersion, is_default};
use crate::dns::Dns;
use crate::features;
use crate::features::absence::accounting::Accounting;
use crate::features::absence::waivers::Waivers;
use crate::features::abuse::spec::AbuseSpec;
use crate::features::backup::offsite::OffsiteSpec;
use crate::features::backup::spec::BackupSpec;
use crate::features::certificates::spec::CertificateSpec;
use crate::features::configuration::spec::ConfigurationSpec;
use crate::features::database::spec::DatabaseSpec;
use crate::features::fence::spec::FencePolicy;
use crate::features::files::spec::FilesSpec;
use crate::features::firewall::spec::Firewall;
use crate::features::forwarding::{Forward, Serve};
use crate::features::integrity::spec::IntegrityPolicy;
use crate::features::notify::heartbeat::Heartbeat;
use crate::features::notify::spec::Channel;
use crate::features::pages::spec::PagesSpec;
use crate::features::placement::spec::Placement;
use crate::features::rebuild::spec::RebuildPolicy;
use crate::features::release::spec::ReleaseSpec;
use crate::features::status_page::spec::StatusPageSpec;
use crate::guard::GuardPolicy;
use crate::id::Name;
use crate::limits::{COMMAND_BYTES_MAX, ENDPOINTS_MAX, LEASE_MAX, LEASE_MIN, SERVICES_MAX, TEXT_BYTES_MAX};
use crate::service::{Service, is_host};
use aliases::Alias;
use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};
use core::net::IpAddr;
use serde::{Deserialize, Serialize};

/// The replicated specification of one site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Site {
    pub services: BTreeMap<Name, Service>,
    pub endpoints: BTreeMap<Name, EndpointSpec>,
    /// The membership policy.
    pub charter: MembershipPolicy,
    /// The SYN limit for outbound connections.
    pub guard: GuardPolicy,
    /// The external checks that nodes run on each other.
    pub watch: Watch,
    /// How an isolated server may be fenced.
    pub fence: Option<FencePolicy>,
    /// The recipients of notifications.
    pub notify: BTreeMap<Name, Channel>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub certificates: BTreeMap<Name, CertificateSpec>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub databases: BTreeMap<Name, DatabaseSpec>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub backups: BTreeMap<Name, BackupSpec>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub files: BTreeMap<Name, FilesSpec>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub firewall: Option<Firewall>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub integrity: IntegrityPolicy,
    #[serde(default, skip_serializing_if = "is_default")]
    pub configuration: BTreeMap<Name, ConfigurationSpec>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub rebuild: Option<Box<RebuildPolicy>>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub status: Option<Box<StatusPageSpec>>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub abuse: Option<Box<AbuseSpec>>,
    /// By endpoint. One without an entry has the default.
    #[serde(default, skip_serializing_if = "is_default")]
    pub pages: BTreeMap<Name, PagesSpec>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub heartbeats: BTreeMap<Name, Heartbeat>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub release: Option<Box<ReleaseSpec>>,
    /// `None` if each server has the tokens.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tokens: Option<Box<tokens::Tokens>>,
    /// By endpoint. One without an entry has the default.
    #[serde(default, skip_serializing_if = "is_default")]
    pub placement: BTreeMap<Name, Placement>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub accounting: Option<Accounting>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub offsite: Option<Box<OffsiteSpec>>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub away: Waivers,
    /// A field of a simulated later release.
    #[cfg(feature = "next")]
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub next: String,
}

/// Ports that are known to speak TLS.
pub const TLS_PORTS: [u16; 2] = [443, 8443];

/// One public address of the site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointSpec {
    /// The public address; [`dns::placeholder_address`] for a DNS endpoint or a tunnel.
    pub address: IpAddr,
    /// The ports that visitors use; the holding page answers on them. Port 443 cannot be answered
    /// without the site's certificate and stays closed instead.
    pub ports: Vec<u16>,
    /// The public host name. The nodes check that the certificate on the [`TLS_PORTS`] is valid for it.
    pub host: Option<String>,
    /// The services that have to be healthy on its holder.
    pub services: BTreeSet<Name>,
    pub driver: Driver,
    /// How long a holder may serve without renewing, unless `lease_mode` chooses another length.
    pub lease_ms: u32,
    /// Nodes that come first when a holder has to be chosen. A preference never causes a move.
    pub prefer: Vec<Name>,
    /// The page that visitors get when no node is healthy.
    pub holding: HoldingText,
    /// Whether and how other servers forward its visitors.
    #[serde(default, skip_serializing_if = "is_default")]
    pub forward: Option<Forward>,
    /// Its names besides `host`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub aliases: Vec<Alias>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub lease_mode: lease_mode::LeaseMode,
}

/// A validation error in a site. A mesh of version 1 stores the texts, so those that it can produce never
/// change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SettingError {
    /// The key, such as `endpoint.www.lease`.
    pub key: String,
    /// What is wrong and what to write instead.
    pub text: String,
}

impl Site {
    /// Returns all validation errors.
    #[must_use]
    pub fn check(&self) -> Vec<SettingError> {
        self.check_for(MeshVersion::NEWEST)
    }

    /// The same within the limits of a mesh version, whose nodes must all come to one result.
    pub(crate) fn check_for(&self, version: MeshVersion) -> Vec<SettingError> {
        let mut errors = Vec::new();
        let mut report_error = |key: String, text: String| errors.push(SettingError { key, text });
        if self.services.len() > SERVICES_MAX {
            report_error(
                "service".into(),
                format!("{} services; at most {SERVICES_MAX}", self.services.len()),
            );
        }
        if self.endpoints.len() > ENDPOINTS_MAX {
            report_error(
                "endpoint".into(),
                format!("{} endpoints; at most {ENDPOINTS_MAX}", self.endpoints.len()),
            );
        }
        for (name, service) in &self.services {
            for problem in service.validate() {
                report_error(format!("service.{name}.{}", problem.key), problem.write);
            }
        }
        let known = self.services.keys().take(SERVICES_MAX).map(Name::as_str).collect::<Vec<_>>().join(", ");
        for (name, endpoint) in &self.endpoints {
            endpoint.check(&mut |key, text| report_error(format!("endpoint.{name}.{key}"), text));
            for service in endpoint.services.iter().filter(|service| !self.services.contains_key(*service)) {
                report_error(
                    format!("endpoint.{name}.services"),
                    format!("nobody defines the service {service:?}; defined are: {known}"),
                );
            }
        }
        self.check_overlap(&mut report_error);
        self.check_ports(&mut report_error);
        aliases::check(self, &mut report_error);
        if let Some(text) = self.tiebreaker_problem() {
            report_error("charter.tiebreaker".into(), text);
        }
        self.check_fence_tokens(&mut report_error);
        self.tokens.iter().for_each(|tokens| tokens.check(self, &mut report_error));
        features::certificates::spec::check(&self.certificates, &mut report_error);
        features::database::spec::check(self, &mut report_error);
        features::files::spec::check(self, version, &mut report_error);
        features::backup::spec::check(self, version, &mut report_error);
        self.offsite.iter().for_each(|spec| spec.check(self, &mut report_error));
        self.firewall.iter().for_each(|firewall| firewall.check(self, &mut report_error));
        self.integrity.check(&mut report_error);
        self.watch.check(&mut report_error);
        features::configuration::spec::check(self, &mut report_error);
        self.rebuild.iter().for_each(|policy| policy.check(self, &mut report_error));
        self.status.iter().for_each(|spec| spec.check(self, &mut report_error));
        self.abuse.iter().for_each(|spec| spec.check(self, &mut report_error));
        features::pages::spec::check(self, &mut report_error);
        features::placement::spec::check(self, &mut report_error);
        self.accounting.iter().for_each(|accounting| accounting.check(&mut report_error));
        self.away.check(&mut report_error);
        features::notify::heartbeat::check(self, &mut report_error);
        features::jobs::spec::check(self, version, &mut report_error);
        features::release::check::check(self, &mut report_error);
        errors.extend(self.guard.check());
        errors.extend(self.fence.iter().flat_map(FencePolicy::check));
        errors.extend(features::notify::spec::check(&self.notify));
        errors
    }

    /// The DNS service and the name whose record is the tiebreaker.
    #[must_use]
    pub fn tiebreaker(&self) -> Option<(&Dns, &str)> {
        self.endpoints.get(self.charter.tiebreaker.as_ref()?)?.domain()
    }

    /// The token files of endpoints and certificates. They are on the token server, or else on every server.
    #[must_use]
    pub fn token_files(&self) -> BTreeSet<&str> {
        let of_certificates = self.certificates.values().map(|spec| spec.dns.token_file.as_str());
        self.endpoints.values().flat_map(EndpointSpec::token_files).chain(of_certificates).collect()
    }

    fn check_fence_tokens(&self, report_error: &mut impl FnMut(String, String)) {
        let (shared, steps) = (self.token_files(), self.fence.iter().flat_map(|fence| &fence.steps));
        for step in steps.filter(|step| shared.contains(step.token_file.as_str())) {
            report_error(
                format!("fence.{}", step.action.key()),
                "an endpoint uses this token_file, so it is on every server; give the fence a token of its own".into(),
            );
        }
    }

    fn tiebreaker_problem(&self) -> Option<String> {
        let name = self.charter.tiebreaker.as_ref()?;
        let Some((dns, _)) = self.tiebreaker() else {
            return Some(format!("there is no endpoint {name} with `dns`; write the name of one"));
        };
        if !dns::CONDITIONAL.contains(&dns.service.as_str()) {
            return Some(format!(
                "{} cannot refuse a late change, so both servers could win; use one of {}, or add a witness instead",
                dns.service,
                dns::CONDITIONAL.join(", ")
            ));
        }
        let (other, _) = self.endpoints.iter().find(|(_, spec)| matches!(spec.driver, Driver::Exec(_)))?;
        Some(format!(
            "the `exec` command of endpoint {other} needs rising epochs, which a tiebreaker cannot promise; add a witness instead"
        ))
    }

    fn check_overlap(&self, report_error: &mut impl FnMut(String, String)) {
        let mut owners: BTreeMap<IpAddr, &Name> = BTreeMap::new();
        for (name, endpoint) in &self.endpoints {
            let Some(first) = owners.insert(endpoint.address, name) else { continue };
            if let (Driver::Dns(_) | Driver::Tunnel(_), Some(host)) = (&endpoint.driver, &endpoint.host) {
                report_error(
                    format!("endpoint.{name}.host"),
                    format!("{host} belongs to endpoint {first} already; give that one all the ports"),
                );
            } else {
                report_error(
                    format!("endpoint.{name}.address"),
                    format!("{} is the address of endpoint {first} too; give each its own", endpoint.address),
                );
            }
        }
    }

    /// DNS endpoints are served at the servers' own addresses, so the kernel can distinguish them only by
    /// port.
    fn check_ports(&self, report_error: &mut impl FnMut(String, String)) {
        let mut owners: BTreeMap<u16, &Name> = BTreeMap::new();
        let named = self.endpoints.iter().filter(|(_, endpoint)| endpoint.arrives_at_servers());
        for (name, port) in
            named.flat_map(|(name, endpoint)| endpoint.ports.iter().map(move |port| (name, port)))
        {
            let key = || format!("endpoint.{name}.ports");
            if *port == self.watch.ssh_port {
                report_error(
                    key(),
                    format!(
                        "port {port} is the servers' SSH port, and would be closed on all but one; leave \
                         it out"
                    ),
                );
            }
            if let Some(first) = owners.insert(*port, name).filter(|first| *first != name) {
                report_error(
                    key(),
                    format!(
                        "port {port} belongs to endpoint {first} on every server; remove this endpoint, and list its name \
                         there, like this: aliases = [\"example.net\"]"
                    ),
                );
            }
        }
    }
}

impl EndpointSpec {
    /// The token files that are needed to move it.
    pub fn token_files(&self) -> impl Iterator<Item = &str> {
        let provider = if let Driver::FloatingIp(floating) = &self.driver {
            Some(floating.token_file.as_str())
        } else {
            None
        };
        provider.into_iter().chain(self.domains().map(|(dns, _)| dns.token_file.as_str()))
    }

    /// The DNS service that points its name to the holder, and that name.
    #[must_use]
    pub fn domain(&self) -> Option<(&Dns, &str)> {
        let dns = match &self.driver {
            Driver::Vip | Driver::Exec(_) | Driver::Tunnel(_) => None,
            Driver::Dns(dns) => Some(dns),
            Driver::FloatingIp(floating) => floating.dns.as_ref(),
        };
        dns.zip(self.host.as_deref())
    }

    #[must_use]
    pub fn is_served_by_all(&self) -> bool {
        self.forward.as_ref().is_some_and(|forward| forward.serve == Serve::All)
    }

    /// Whether visitors connect to the holder's own addresses, where only the ports identify the endpoint.
    #[must_use]
    pub fn arrives_at_servers(&self) -> bool {
        match &self.driver {
            Driver::Vip | Driver::Exec(_) | Driver::Tunnel(_) => false,
            Driver::Dns(_) => true,
            Driver::FloatingIp(floating) => floating.is_translated() || floating.dns.is_some(),
        }
    }

    fn check(&self, report_error: &mut impl FnMut(&str, String)) {
        if self.address.is_unspecified() || self.address.is_loopback() || self.address.is_multicast() {
            report_error("address", format!("{} cannot be a public address", self.address));
        }
        if self.ports.is_empty() || self.ports.contains(&0) {
            report_error("ports", "name the ports that visitors use, such as [80, 443]".into());
        }
        if !self.host.as_deref().is_none_or(is_host) {
            report_error(
                "host",
                "write the name that visitors use, such as \"www.example.org\", or leave it out".into(),
            );
        }
        let (least, most) = (LEASE_MIN.as_ms(), LEASE_MAX.as_ms());
        if !(least..=most).contains(&u64::from(self.lease_ms)) {
            report_error("lease", format!("{} ms; choose between {least} ms and {most} ms", self.lease_ms));
        }
        match &self.driver {
            Driver::Vip | Driver::Tunnel(_) => {}
            Driver::Dns(dns) => self.check_dns(dns, report_error),
            Driver::FloatingIp(floating) => {
                check_token_file("floating-ip", &floating.token_file, report_error);
                floating.dns.iter().for_each(|dns| self.check_dns(dns, report_error));
            }
            Driver::Exec(command) => {
                if command.first().is_none_or(|program| !program.starts_with('/')) {
                    report_error(
                        "exec",
                        "begin the command with an absolute path, such as [\"/usr/local/bin/move\"]".into(),
                    );
                }
                if command.iter().map(String::len).sum::<usize>() > COMMAND_BYTES_MAX {
                    report_error("exec", format!("keep the command below {COMMAND_BYTES_MAX} bytes"));
                }
            }
        }
        self.forward.iter().for_each(|forward| self.check_forward(forward, report_error));
        self.holding.check(report_error);
    }
}

impl EndpointSpec {
    fn check_forward(&self, forward: &Forward, report_error: &mut impl FnMut(&str, String)) {
        if !matches!(self.driver, Driver::Dns(_)) {
            report_error("forward", "needs an endpoint that is moved only by `dns`; remove this key".into());
        }
        for (port, to) in &forward.proxy_protocol {
            if !self.ports.contains(port) {
                report_error("proxy_protocol", format!("port {port} is not in `ports`; add it there"));
            }
            if self.ports.contains(to) {
                let text = format!(
                    "visitors reach port {to} directly, without a header; use a port that is not in `ports`"
                );
                report_error("proxy_protocol", text);
            }
        }
    }

    fn check_dns(&self, dns: &Dns, report_error: &mut impl FnMut(&str, String)) {
        let Some(host) = &self.host else {
            return report_error(
                "host",
                "write the name that visitors use, such as \"www.example.org\"".into(),
            );
        };
        if matches!(self.driver, Driver::Dns(_)) && self.address != dns::placeholder_address(host) {
            report_error(
                "address",
                "leave it out: visitors connect to the address of the server that holds the endpoint".into(),
            );
        }
        check_dns(dns, host, report_error);
    }
}

fn check_dns(dns: &Dns, host: &str, report_error: &mut impl FnMut(&str, String)) {
    if !is_host(&dns.zone) || !dns::is_within(host, &dns.zone) {
        report_error(
            "dns.zone",
            format!(
                "{host} is not in the zone {:?}; write the end of the name, such as \"example.org\"",
                dns.zone
            ),
        );
    }
    if !dns::TTL_S.contains(&dns.ttl_s) {
        let (least, most) = (dns::TTL_S.start(), dns::TTL_S.end());
        report_error("dns.ttl", format!("{} s; choose between {least} s and {most} s", dns.ttl_s));
    }
    check_token_file("dns", &dns.token_file, report_error);
    let is_url =
        |server: &str| server.split_once("://").is_some_and(|(_, rest)| rest.split('/').all(is_part));
    if !dns.server.as_deref().is_none_or(|server| is_host(server) || is_url(server)) {
        report_error(
            "dns.server",
            "write the name or the address of the name server, such as \"ns1.example.org\"".into(),
        );
    }
}

fn check_token_file(of: &str, path: &str, report_error: &mut impl FnMut(&str, String)) {
    if !path.starts_with('/') || path.len() > TEXT_BYTES_MAX {
        report_error(
            &format!("{of}.token_file"),
            format!("write the absolute path of the file on the servers, such as \"/etc/stead/{of}.token\""),
        );
    }
}

/// Whether `text` is valid between two slashes of a URL.
fn is_part(text: &str) -> bool {
    text.is_empty() || is_host(text)
}

// The paths of earlier releases.
#[doc(hidden)]
pub use crate::earlier_paths::in_site::*;

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoint(address: &str) -> EndpointSpec {
        EndpointSpec {
            address: address.parse().unwrap(),
            ports: alloc::vec![80],
            host: None,
            services: BTreeSet::new(),
            driver: Driver::Vip,
            lease_ms: 350,
            prefer: Vec::new(),
            holding: HoldingText::default(),
            forward: None,
            aliases: Vec::new(),
            lease_mode: Default::default(),
        }
    }

    #[test]
    fn all_errors_are_reported_at_once() {
        let mut site = Site::default();
        let mut broken = endpoint("127.0.0.1");
        broken.ports.clear();
        broken.lease_ms = 5;
        broken.services.insert("web".parse().unwrap());
        site.endpoints.insert("www".parse().unwrap(), broken);
        let keys: Vec<_> = site.check().into_iter().map(|c| c.key).collect();
        assert_eq!(
            keys,
            ["endpoint.www.address", "endpoint.www.ports", "endpoint.www.lease", "endpoint.www.services"]
        );
    }

    fn named(host: &str, ports: &[u16]) -> EndpointSpec {
        let dns = Dns {
            service: "rfc2136".into(),
            zone: "example.org".into(),
            ttl_s: 60,
            token_file: "/etc/stead/dns.key".into(),
            server: None,
        };
        let address = dns::placeholder_address(host);
        let (host, driver, ports) = (Some(host.into()), Driver::Dns(dns), ports.into());
        EndpointSpec { address, host, driver, ports, ..endpoint("192.0.2.1") }
    }

    fn keys_of(endpoints: [EndpointSpec; 2]) -> Vec<String> {
        let names = ["a", "b"].map(|name| name.parse().unwrap());
        let site = Site { endpoints: names.into_iter().zip(endpoints).collect(), ..Site::default() };
        site.check().into_iter().map(|error| error.key).collect()
    }

    #[test]
    fn endpoints_that_are_found_by_name_share_neither_name_nor_port() {
        let www = || named("www.example.org", &[80, 443]);
        assert_eq!(keys_of([www(), named("api.example.org", &[8443])]), [""; 0]);
        assert_eq!(keys_of([www(), named("api.example.org", &[443])]), ["endpoint.b.ports"]);
        assert_eq!(keys_of([www(), named("WWW.example.org", &[8443])]), ["endpoint.b.host"]);
        assert_eq!(keys_of([www(), endpoint("192.0.2.1")]), [""; 0], "another address has its own ports");
        assert_eq!(keys_of([www(), named("api.example.org", &[22])]), ["endpoint.b.ports"], "the SSH port");
    }

    #[test]
    fn all_dns_errors_are_reported_at_once() {
        let mut broken = named("www.example.com", &[80]);
        if let Driver::Dns(dns) = &mut broken.driver {
            (dns.ttl_s, dns.token_file, dns.server) = (1, "dns.key".into(), Some("ns 1".into()));
        }
        let keys = ["zone", "ttl", "token_file", "server"].map(|key| format!("endpoint.a.dns.{key}"));
        assert_eq!(keys_of([broken, endpoint("192.0.2.1")]), keys);
    }

    #[test]
    fn two_endpoints_never_share_an_address() {
        let mut site = Site::default();
        site.endpoints.insert("a".parse().unwrap(), endpoint("192.0.2.1"));
        site.endpoints.insert("b".parse().unwrap(), endpoint("192.0.2.1"));
        assert_eq!(site.check().len(), 1);
    }
}
