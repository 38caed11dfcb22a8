//! Floating IPs and servers at hosting providers. Each provider has one file, and [`open`] selects it.
//!
//! **Invariant.** Every call has a deadline, and no error contains a token.

mod aws;
mod digitalocean;
mod hetzner;
mod ovh;
mod robot;
mod scaleway;
mod vultr;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use stead_proto::features::fence::spec::FenceStep;
use stead_proto::floating_ip::FloatingIp;
use stead_proto::id::Name;

pub use crate::api::Failure;
pub(crate) use digitalocean::URL as DIGITALOCEAN_URL;

/// The provider names that site.toml accepts.
pub const PROVIDERS: [&str; 7] =
    ["aws", "digitalocean", "hetzner", "hetzner-robot", "ovh", "scaleway", "vultr"];
/// The providers that need a `region`, each with an example.
pub const REGIONS: [(&str, &str); 3] = [("aws", "eu-central-1"), ("ovh", "eu"), ("scaleway", "fr-par-1")];

/// One address at its provider, as seen from one of its servers.
pub trait Provider: Debug + Send {
    /// Whether it is routed to this server.
    fn is_routed_here(&mut self) -> Result<bool, Failure>;

    /// Routes the address to this server and waits for completion.
    ///
    /// # Errors
    /// [`Failure`]; after a [`Failure::Transient`] the address may still have moved.
    fn route_here(&mut self) -> Result<(), Failure>;

    /// Checks that the token may move the address, if the provider can tell without any risk to the route.
    fn may_route(&mut self) -> Result<(), Failure> {
        Ok(())
    }

    /// The private address that the provider translates it to, if the operator has to configure that on the server.
    fn arrives_at(&self) -> Option<IpAddr> {
        None
    }
}

/// One server at its provider. Each method reads whether its goal is reached, and requests it if not.
pub(crate) trait Machine {
    fn power_off(&self) -> Result<bool, Failure>;

    /// Rules of several firewalls add up, so this one has to be the only one.
    fn use_only_firewall(&self, _id: &str) -> Result<bool, Failure> {
        Err(Failure::Refused("stead cannot change firewalls at this provider: use power_off".into()))
    }
}

/// The server with one of these addresses, if the account has one.
pub(crate) fn machine(step: &FenceStep, own: &BTreeSet<IpAddr>) -> Result<Option<Box<dyn Machine>>, Failure> {
    fn boxed(found: Option<impl Machine + 'static>) -> Option<Box<dyn Machine>> {
        Some(Box::new(found?))
    }
    let account =
        Account { url: step.server.as_deref(), token_file: &step.token_file, region: step.region.as_deref() };
    match step.service.as_str() {
        "aws" => aws::Server::find(account, own).map(boxed),
        "digitalocean" => digitalocean::Server::find(account, own).map(boxed),
        "hetzner" => hetzner::Server::find(account, own).map(boxed),
        "ovh" => ovh::Server::find(account, own).map(boxed),
        "scaleway" => scaleway::Server::find(account, own).map(boxed),
        "vultr" => vultr::Server::find(account, own).map(boxed),
        other => Err(Failure::Refused(format!(
            "this release cannot fence servers of {other:?}: upgrade this server"
        ))),
    }
}

/// How to reach the API of a provider.
#[derive(Clone, Copy)]
struct Account<'a> {
    url: Option<&'a str>,
    token_file: &'a str,
    region: Option<&'a str>,
}

impl<'a> Account<'a> {
    fn of(floating: &'a FloatingIp) -> Self {
        Self {
            url: floating.server.as_deref(),
            token_file: &floating.token_file,
            region: floating.region.as_deref(),
        }
    }

    fn region(self) -> Result<&'a str, Failure> {
        let region = self.region.filter(|region| is_identifier(region));
        region.ok_or_else(|| Failure::Refused("set `region` in site.toml".into()))
    }
}

/// Whether a region or ID is safe in a URL without escaping.
#[must_use]
pub fn is_identifier(text: &str) -> bool {
    (1..=64).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

/// Polls until a move is complete, with at most twenty retries.
fn poll(
    company: &str,
    within: Duration,
    mut is_done: impl FnMut() -> Result<bool, Failure>,
) -> Result<(), Failure> {
    let begun = Instant::now();
    while !is_done()? {
        if begun.elapsed() >= within {
            return Err(Failure::Transient(format!("{company} has not completed the move in time")));
        }
        std::thread::sleep(within / 20);
    }
    Ok(())
}

/// Whether stead can move an address of this family at a provider.
fn check_family(service: &str, address: IpAddr) -> Result<(), Failure> {
    if address.is_ipv4() || matches!(service, "hetzner" | "vultr") {
        return Ok(());
    }
    Err(Failure::Refused(format!("stead moves only IPv4 addresses at {service}: use one, or use `dns`")))
}

/// The floating IP `address`, for the server with these addresses.
///
/// # Errors
/// [`Failure::Refused`] says what is wrong with the site, with this server's files, or with the account.
pub fn open(
    floating: &FloatingIp,
    address: IpAddr,
    own: &BTreeSet<IpAddr>,
) -> Result<Box<dyn Provider>, Failure> {
    check_family(&floating.service, address)?;
    match floating.service.as_str() {
        "aws" => Ok(Box::new(aws::ElasticIp::open(floating, address, own)?)),
        "digitalocean" => Ok(Box::new(digitalocean::DigitalOcean::open(floating, address, own)?)),
        "hetzner" => Ok(Box::new(hetzner::Hetzner::open(floating, address, own)?)),
        "hetzner-robot" => Ok(Box::new(robot::Robot::open(floating, address, own)?)),
        "ovh" => Ok(Box::new(ovh::Ovh::open(floating, address, own)?)),
        "scaleway" => Ok(Box::new(scaleway::Scaleway::open(floating, address, own)?)),
        "vultr" => Ok(Box::new(vultr::Vultr::open(floating, address, own)?)),
        other => Err(Failure::Refused(format!(
            "this release does not support floating IPs at {other:?} (only at {}): upgrade this server",
            PROVIDERS.join(", ")
        ))),
    }
}

/// The error for a server that was not found: `company` starts the sentence, and `place` is the scope of the
/// search.
fn no_server(company: &str, own: &BTreeSet<IpAddr>, place: &str) -> Failure {
    let own: Vec<String> = own.iter().map(ToString::to_string).collect();
    Failure::Refused(format!(
        "{company} with the address {} {place}: set `public` in this server's agent.toml to its public \
         address",
        own.join(" or ")
    ))
}

/// Lists, with remedies, the problems that would prevent routing the address to any of `servers`. Changes
/// nothing. Skips the API checks if the token file is not on this machine.
#[must_use]
pub fn survey(
    floating: &FloatingIp,
    address: IpAddr,
    servers: &BTreeMap<Name, BTreeSet<IpAddr>>,
) -> Vec<String> {
    if let Err(failure) = check_family(&floating.service, address) {
        return vec![failure.to_string()];
    }
    if !Path::new(&floating.token_file).exists() {
        return Vec::new();
    }
    let mut reasons = BTreeMap::<String, Vec<&str>>::new();
    for (name, own) in servers {
        let checked = open(floating, address, own)
            .and_then(|mut provider| provider.is_routed_here().and(provider.may_route()));
        if let Err(failure) = checked {
            reasons.entry(failure.to_string()).or_default().push(name.as_str());
        }
    }
    // With `dns` as well, servers at other providers are reachable by name.
    let failed: usize = reasons.values().map(Vec::len).sum();
    if floating.dns.is_some() && failed < servers.len() {
        return Vec::new();
    }
    reasons.into_iter().map(|(why, names)| format!("{}: {why}", names.join(", "))).collect()
}
