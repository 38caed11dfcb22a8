//! DigitalOcean's reserved IPs. The token needs `reserved_ip:read`, `reserved_ip:update` and `droplet:read`; with these it can route every
//! reserved IP of the team elsewhere, and nothing more.
//!
//! Visitors arrive at the droplet's own "anchor" address, so nothing is put on the uplink.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use stead_proto::floating_ip::FloatingIp;
use ureq::http::{Method, StatusCode};

use super::{Account, Failure, Machine, Provider};
use crate::api::{Answer, Api, items, text};

pub(crate) const URL: &str = "https://api.digitalocean.com";
const PAGES_MAX: u32 = 20;
const POLL_EVERY: Duration = Duration::from_secs(1);
const POLLS_MAX: usize = 20;

#[derive(Debug)]
pub(super) struct DigitalOcean {
    api: Api,
    address: IpAddr,
    droplet: u64,
}

impl DigitalOcean {
    pub(super) fn open(
        floating: &FloatingIp,
        address: IpAddr,
        own: &BTreeSet<IpAddr>,
    ) -> Result<Self, Failure> {
        let Server { api, droplet } = Server::find(Account::of(floating), own)?
            .ok_or_else(|| super::no_server("DigitalOcean has no droplet", own, "that this token can see"))?;
        Ok(Self { api, address, droplet })
    }
}

impl Provider for DigitalOcean {
    fn is_routed_here(&mut self) -> Result<bool, Failure> {
        let found = checked(&self.api, self.api.get(&format!("/v2/reserved_ips/{}", self.address))?)?;
        Ok(found.pointer("/reserved_ip/droplet/id").and_then(Value::as_u64) == Some(self.droplet))
    }

    fn route_here(&mut self) -> Result<(), Failure> {
        let actions = format!("/v2/reserved_ips/{}/actions", self.address);
        let body = json!({ "type": "assign", "droplet_id": self.droplet });
        let mut answer = checked(&self.api, self.api.send(Method::POST, &actions, Some(&body))?)?;
        for _ in 0..POLLS_MAX {
            match answer.pointer("/action/status").and_then(Value::as_str) {
                Some("completed") => return Ok(()),
                Some("errored") => {
                    return Err(Failure::Transient("DigitalOcean failed to move the address".into()));
                }
                _ => {}
            }
            let Some(id) = answer.pointer("/action/id").and_then(Value::as_u64) else { break };
            thread::sleep(POLL_EVERY);
            let polled = self.api.get(&format!("{actions}/{id}"))?;
            if polled.status == StatusCode::NOT_FOUND {
                // For some addresses a completed action is never found, so check the address itself.
                break;
            }
            answer = checked(&self.api, polled)?;
        }
        if self.is_routed_here()? {
            Ok(())
        } else {
            Err(Failure::Transient("DigitalOcean has not completed the move in time".into()))
        }
    }
}

pub(super) struct Server {
    api: Api,
    droplet: u64,
}

impl Server {
    pub(super) fn find(account: Account<'_>, own: &BTreeSet<IpAddr>) -> Result<Option<Self>, Failure> {
        let api = Api::open("DigitalOcean", URL, account.url, account.token_file)?;
        let is_here = |droplet: &Value| {
            let networks = items(droplet, "/networks/v4").chain(items(droplet, "/networks/v6"));
            networks
                .filter_map(|network| text(network, "/ip_address")?.parse().ok())
                .any(|ip: IpAddr| own.contains(&ip))
        };
        let droplet = list(&api, "droplets")?.into_iter().find(is_here);
        Ok(droplet.and_then(|droplet| droplet.get("id")?.as_u64()).map(|droplet| Self { api, droplet }))
    }

    fn request(&self, method: Method, path: &str, body: &Value) -> Result<bool, Failure> {
        checked(&self.api, self.api.send(method, path, Some(body))?).map(|_| false)
    }
}

impl Machine for Server {
    fn power_off(&self) -> Result<bool, Failure> {
        let path = format!("/v2/droplets/{}", self.droplet);
        if text(&self.api.read(&path)?, "/droplet/status") == Some("off") {
            return Ok(true);
        }
        self.request(Method::POST, &format!("{path}/actions"), &json!({ "type": "power_off" }))
    }

    fn use_only_firewall(&self, id: &str) -> Result<bool, Failure> {
        let droplet = self.api.read(&format!("/v2/droplets/{}", self.droplet))?;
        let by_id = |firewall: &Value| items(firewall, "/droplet_ids").any(|id| *id == self.droplet);
        let by_tag = |firewall: &Value| {
            items(firewall, "/tags").any(|tag| items(&droplet, "/droplet/tags").any(|own| own == tag))
        };
        let firewalls =
            list(&self.api, "firewalls")?.into_iter().filter(|firewall| by_id(firewall) || by_tag(firewall));
        let (wanted, others): (Vec<_>, Vec<_>) =
            firewalls.partition(|firewall| text(firewall, "/id") == Some(id));
        let request = |method, firewall: &str| {
            self.request(
                method,
                &format!("/v2/firewalls/{firewall}/droplets"),
                &json!({ "droplet_ids": [self.droplet] }),
            )
        };
        match (wanted.first(), others.first()) {
            (None, _) => request(Method::POST, id),
            (Some(wanted), None) => Ok(text(wanted, "/status") == Some("succeeded")),
            (Some(_), Some(other)) if by_id(other) => {
                request(Method::DELETE, text(other, "/id").unwrap_or_default())
            }
            (Some(_), Some(other)) => Err(Failure::Refused(format!(
                "the firewall {} still lets traffic through, because of a tag of the droplet: remove that tag, or use power_off",
                text(other, "/name").unwrap_or_default()
            ))),
        }
    }
}

/// All pages of a list.
fn list(api: &Api, name: &str) -> Result<Vec<Value>, Failure> {
    let mut all = Vec::new();
    for page in 1..=PAGES_MAX {
        let found = api.read(&format!("/v2/{name}?page={page}&per_page=200"))?;
        all.extend(items(&found, &format!("/{name}")).cloned());
        if found.pointer("/links/pages/next").is_none() {
            break;
        }
    }
    Ok(all)
}

fn checked(api: &Api, answer: Answer) -> Result<Value, Failure> {
    match answer.status {
        status if status.is_success() => Ok(answer.body),
        // Another action on the droplet or the address has to end first.
        StatusCode::UNPROCESSABLE_ENTITY => Err(Failure::Transient(api.describe(&answer))),
        _ => Err(Failure::Refused(api.describe(&answer))),
    }
}
