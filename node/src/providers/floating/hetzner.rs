//! Hetzner Cloud. The token needs "Read & Write", and can do everything with every server of its project.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv6Addr};

use serde_json::{Value, json};
use stead_proto::floating_ip::FloatingIp;
use ureq::http::Method;

use super::{Account, Failure, Machine, Provider};
use crate::api::{items, text};
use crate::hetzner::Project;

const PAGES_MAX: u32 = 20;

/// A floating IP and a server, by their Hetzner IDs.
#[derive(Debug)]
pub(super) struct Hetzner {
    project: Project,
    floating: u64,
    server: u64,
}

impl Hetzner {
    pub(super) fn open(
        floating: &FloatingIp,
        address: IpAddr,
        own: &BTreeSet<IpAddr>,
    ) -> Result<Self, Failure> {
        let project = Project::open(floating.server.as_deref(), &floating.token_file)?;
        let is_it = |found: &Value| found.get("ip").is_some_and(|ip| has(ip, address));
        let floating = find(&project, "floating_ips", is_it)?.ok_or_else(|| {
            Failure::Refused(format!("Hetzner has no floating IP {address} in the project of this token"))
        })?;
        let server = server_id(&project, own)?
            .ok_or_else(|| super::no_server("Hetzner has no server", own, "in the project of this token"))?;
        Ok(Self { project, floating, server })
    }
}

impl Provider for Hetzner {
    fn is_routed_here(&mut self) -> Result<bool, Failure> {
        let found = self.project.get(&format!("/floating_ips/{}", self.floating))?;
        Ok(found.pointer("/floating_ip/server").and_then(Value::as_u64) == Some(self.server))
    }

    fn route_here(&mut self) -> Result<(), Failure> {
        let path = format!("/floating_ips/{}/actions/assign", self.floating);
        self.project.act(Method::POST, &path, Some(&json!({ "server": self.server })))
    }

    fn may_route(&mut self) -> Result<(), Failure> {
        // An update with an empty body changes nothing.
        self.project.may(Method::PUT, &format!("/floating_ips/{}", self.floating), Some(&json!({})))
    }
}

pub(super) struct Server {
    project: Project,
    id: u64,
}

impl Server {
    pub(super) fn find(account: Account<'_>, own: &BTreeSet<IpAddr>) -> Result<Option<Self>, Failure> {
        let project = Project::open(account.url, account.token_file)?;
        Ok(server_id(&project, own)?.map(|id| Self { project, id }))
    }
}

impl Machine for Server {
    fn power_off(&self) -> Result<bool, Failure> {
        let path = format!("/servers/{}", self.id);
        if text(&self.project.get(&path)?, "/server/status") == Some("off") {
            return Ok(true);
        }
        self.project.post(&format!("{path}/actions/poweroff"), None).map(|()| false)
    }

    fn use_only_firewall(&self, id: &str) -> Result<bool, Failure> {
        let found = self.project.get(&format!("/servers/{}", self.id))?;
        let firewalls = items(&found, "/server/public_net/firewalls").filter_map(|firewall| {
            Some((firewall.get("id")?.to_string(), text(firewall, "/status") == Some("applied")))
        });
        let (wanted, others): (Vec<_>, Vec<_>) = firewalls.partition(|(firewall, _)| firewall == id);
        let request = |firewall: &str, change: &str| {
            let body = json!({ change: [{ "type": "server", "server": { "id": self.id } }] });
            self.project.post(&format!("/firewalls/{firewall}/actions/{change}_resources"), Some(&body))
        };
        match (wanted.first(), others.first()) {
            (None, _) => request(id, "apply_to").map(|()| false),
            (Some((_, true)), Some((other, _))) => request(other, "remove_from").map(|()| false),
            (Some((_, is_applied)), _) => Ok(*is_applied),
        }
    }
}

fn server_id(project: &Project, own: &BTreeSet<IpAddr>) -> Result<Option<u64>, Failure> {
    find(project, "servers", |found| {
        let mut ips =
            ["/public_net/ipv4/ip", "/public_net/ipv6/ip"].into_iter().filter_map(|ip| found.pointer(ip));
        ips.any(|ip| own.iter().any(|own| has(ip, *own)))
    })
}

/// The ID of the first matching item in a paginated list.
fn find(project: &Project, list: &str, is_wanted: impl Fn(&Value) -> bool) -> Result<Option<u64>, Failure> {
    for page in 1..=PAGES_MAX {
        let found = project.get(&format!("/{list}?page={page}&per_page=50"))?;
        let mut all = found.get(list).and_then(Value::as_array).into_iter().flatten();
        if let Some(one) = all.find(|one| is_wanted(one)) {
            return Ok(one.get("id").and_then(Value::as_u64));
        }
        if found.pointer("/meta/pagination/next_page").is_none_or(Value::is_null) {
            break;
        }
    }
    Ok(None)
}

/// Whether `ip` is `address` or its network: servers have an IPv6 /64.
fn has(ip: &Value, address: IpAddr) -> bool {
    let Some(text) = ip.as_str() else { return false };
    match (text.strip_suffix("/64").map(str::parse::<Ipv6Addr>), address) {
        (Some(Ok(network)), IpAddr::V6(address)) => u128::from(network) >> 64 == u128::from(address) >> 64,
        _ => text.parse() == Ok(address),
    }
}
