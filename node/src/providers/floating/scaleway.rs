//! Scaleway's flexible IPs, within one zone. The secret key needs the permission set `InstancesFullAccess`, and can delete every instance
//! of its project.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use serde_json::{Value, json};
use stead_proto::floating_ip::FloatingIp;
use ureq::http::Method;

use super::{Account, Failure, Machine, Provider};
use crate::api::{Api, Header, TIMEOUT, items, text, token};

const URL: &str = "https://api.scaleway.com";
const MOVE_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub(super) struct Scaleway {
    server: Server,
    path: String,
}

impl Scaleway {
    pub(super) fn open(
        floating: &FloatingIp,
        address: IpAddr,
        own: &BTreeSet<IpAddr>,
    ) -> Result<Self, Failure> {
        let server = Server::find(Account::of(floating), own)?
            .ok_or_else(|| super::no_server("Scaleway has no instance", own, "in this zone"))?;
        Ok(Self { path: format!("{}/ips/{address}", server.zone), server })
    }

    fn update(&self, body: &Value) -> Result<(), Failure> {
        let api = &self.server.api;
        api.checked(api.send(Method::PATCH, &self.path, Some(body))?).map(drop)
    }
}

impl Provider for Scaleway {
    fn is_routed_here(&mut self) -> Result<bool, Failure> {
        let found = self.server.api.read(&self.path)?;
        Ok(text(&found, "/ip/server/id") == Some(&self.server.id)
            && text(&found, "/ip/state") == Some("attached"))
    }

    fn route_here(&mut self) -> Result<(), Failure> {
        self.update(&json!({ "server": self.server.id }))?;
        super::poll("Scaleway", MOVE_TIMEOUT, || self.is_routed_here())
    }

    fn may_route(&mut self) -> Result<(), Failure> {
        self.update(&json!({}))
    }
}

#[derive(Debug)]
pub(super) struct Server {
    api: Api,
    /// The zone's path prefix.
    zone: String,
    id: String,
}

impl Server {
    pub(super) fn find(account: Account<'_>, own: &BTreeSet<IpAddr>) -> Result<Option<Self>, Failure> {
        let key = Header("x-auth-token", token(account.token_file)?);
        let api = Api::connect("Scaleway", URL, account.url, account.token_file, TIMEOUT, key)?;
        let zone = format!("/instance/v1/zones/{}", account.region()?);
        for address in own {
            let found = api.read(&format!("{zone}/servers?with_ip={address}"))?;
            let has_it = |server: &&Value| {
                items(server, "/public_ips")
                    .any(|ip| text(ip, "/address").is_some_and(|ip| ip.parse() == Ok(*address)))
            };
            if let Some(id) = items(&found, "/servers").find(has_it).and_then(|server| text(server, "/id")) {
                return Ok(Some(Self { api, zone, id: id.into() }));
            }
        }
        Ok(None)
    }
}

impl Machine for Server {
    fn power_off(&self) -> Result<bool, Failure> {
        let path = format!("{}/servers/{}", self.zone, self.id);
        match text(&self.api.read(&path)?, "/server/state") {
            Some(state) if state.starts_with("stopped") => Ok(true),
            Some("stopping" | "starting") => Ok(false),
            _ => {
                // `poweroff` also moves the disk off its host, which takes minutes.
                let body = json!({ "action": "stop_in_place" });
                self.api
                    .checked(self.api.send(Method::POST, &format!("{path}/action"), Some(&body))?)
                    .map(|_| false)
            }
        }
    }
}
