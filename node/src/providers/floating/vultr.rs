//! Vultr's reserved IPs. The key can do everything with the account; it works only from addresses that the account allows.
//!
//! An address has to be detached from one server before it can be attached to another, and both take a moment after the answer.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use serde_json::{Value, json};
use stead_proto::floating_ip::FloatingIp;
use ureq::http::Method;

use super::{Account, Failure, Machine, Provider};
use crate::api::{Answer, Api, items, text};
use crate::vultr::{URL, next_page};

const PAGES_MAX: u32 = 20;
const MOVE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Vultr {
    api: Api,
    reserved: String,
    instance: String,
}

impl Vultr {
    pub(super) fn open(
        floating: &FloatingIp,
        address: IpAddr,
        own: &BTreeSet<IpAddr>,
    ) -> Result<Self, Failure> {
        let Server { api, instance } = Server::find(Account::of(floating), own)?
            .ok_or_else(|| super::no_server("Vultr has no server", own, "in this account"))?;
        let is_it = |found: &Value| ip(found, "subnet") == Some(address);
        let reserved = find(&api, "/reserved-ips", "reserved_ips", is_it)?
            .ok_or_else(|| Failure::Refused(format!("Vultr has no reserved IP {address} in this account")))?;
        Ok(Self { api, reserved, instance })
    }

    /// The server that has the address.
    fn attached_to(&self) -> Result<Option<String>, Failure> {
        let found = checked(&self.api, self.api.get(&format!("/reserved-ips/{}", self.reserved))?)?;
        let instance = found.pointer("/reserved_ip/instance_id").and_then(Value::as_str);
        Ok(instance.filter(|instance| !instance.is_empty()).map(ToOwned::to_owned))
    }
}

impl Provider for Vultr {
    fn is_routed_here(&mut self) -> Result<bool, Failure> {
        Ok(self.attached_to()?.as_ref() == Some(&self.instance))
    }

    fn route_here(&mut self) -> Result<(), Failure> {
        let path = format!("/reserved-ips/{}", self.reserved);
        let act = |action: &str, body: Option<&Value>| {
            checked(&self.api, self.api.send(Method::POST, &format!("{path}/{action}"), body)?)
        };
        match self.attached_to()? {
            Some(instance) if instance == self.instance => return Ok(()),
            Some(_) => {
                act("detach", None)?;
                super::poll("Vultr", MOVE_TIMEOUT, || Ok(self.attached_to()?.is_none()))?;
            }
            None => {}
        }
        act("attach", Some(&json!({ "instance_id": self.instance })))?;
        super::poll("Vultr", MOVE_TIMEOUT, || self.is_routed_here())
    }
}

pub(super) struct Server {
    api: Api,
    instance: String,
}

impl Server {
    pub(super) fn find(account: Account<'_>, own: &BTreeSet<IpAddr>) -> Result<Option<Self>, Failure> {
        let api = Api::open("Vultr", URL, account.url, account.token_file)?;
        let is_here = |found: &Value| {
            let ips = items(found, "/v6_networks").chain([found]).filter_map(|holder| ip(holder, "main_ip"));
            ips.chain(ip(found, "v6_main_ip")).any(|ip| own.contains(&ip))
        };
        Ok(find(&api, "/instances", "instances", is_here)?.map(|instance| Self { api, instance }))
    }
}

impl Machine for Server {
    fn power_off(&self) -> Result<bool, Failure> {
        let path = format!("/instances/{}", self.instance);
        if text(&self.api.read(&path)?, "/instance/power_status") == Some("stopped") {
            return Ok(true);
        }
        checked(&self.api, self.api.send(Method::POST, &format!("{path}/halt"), None)?).map(|_| false)
    }

    fn use_only_firewall(&self, id: &str) -> Result<bool, Failure> {
        let path = format!("/instances/{}", self.instance);
        if text(&self.api.read(&path)?, "/instance/firewall_group_id") == Some(id) {
            return Ok(true);
        }
        let body = json!({ "firewall_group_id": id });
        checked(&self.api, self.api.send(Method::PATCH, &path, Some(&body))?).map(|_| false)
    }
}

fn ip(found: &Value, key: &str) -> Option<IpAddr> {
    found.get(key)?.as_str()?.parse().ok()
}

/// The ID of the first matching item in a paginated list.
fn find(
    api: &Api,
    path: &str,
    list: &str,
    is_wanted: impl Fn(&Value) -> bool,
) -> Result<Option<String>, Failure> {
    let mut query = "per_page=200".to_owned();
    for _ in 0..PAGES_MAX {
        let page = checked(api, api.get(&format!("{path}?{query}"))?)?;
        let mut all = page.get(list).and_then(Value::as_array).into_iter().flatten();
        if let Some(one) = all.find(|one| is_wanted(one)) {
            return Ok(one.get("id").and_then(Value::as_str).map(ToOwned::to_owned));
        }
        match next_page(&page) {
            Some(next) => query = next,
            None => break,
        }
    }
    Ok(None)
}

fn checked(api: &Api, answer: Answer) -> Result<Value, Failure> {
    if answer.status.is_success() {
        Ok(answer.body)
    } else {
        // Usually the address is still attached to the previous server.
        Err(Failure::Transient(api.describe(&answer)))
    }
}
