//! Failover IPs of Hetzner's dedicated servers, through the Robot webservice. Its user has full control of
//! every server in the account.
//!
//! A move takes 40 to 60 seconds, and the response comes when it is complete. Robot allows 100 requests an
//! hour, so a confirmed route is cached for two minutes.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use serde_json::Value;
use stead_proto::floating_ip::FloatingIp;
use ureq::http::StatusCode;

use super::{Failure, Provider};
use crate::api::Api;

const URL: &str = "https://robot-ws.your-server.de";
const MOVE_TIMEOUT: Duration = Duration::from_secs(180);
const CACHE_TTL: Duration = Duration::from_secs(120);

#[derive(Debug)]
pub(super) struct Robot {
    api: Api,
    address: IpAddr,
    /// The main address of this server.
    server: IpAddr,
    /// When the address was known to be routed here.
    routed: Option<Instant>,
}

impl Robot {
    pub(super) fn open(
        floating: &FloatingIp,
        address: IpAddr,
        own: &BTreeSet<IpAddr>,
    ) -> Result<Self, Failure> {
        let api = Api::with_password(
            "Hetzner Robot",
            URL,
            floating.server.as_deref(),
            &floating.token_file,
            MOVE_TIMEOUT,
        )?;
        let servers = api.read("/server")?;
        let mains = servers.as_array().into_iter().flatten();
        let mut mains =
            mains.filter_map(|server| server.pointer("/server/server_ip")?.as_str()?.parse().ok());
        let server = mains.find(|main| own.contains(main)).ok_or_else(|| {
            let own: Vec<String> = own.iter().map(ToString::to_string).collect();
            Failure::Refused(format!(
                "Hetzner Robot has no server with the main address {} in this account: set `public` in \
                 this server's agent.toml to its main address",
                own.join(" or ")
            ))
        })?;
        Ok(Self { api, address, server, routed: None })
    }

    fn is_here(&self, found: &Value) -> bool {
        let active = found.pointer("/failover/active_server_ip").and_then(Value::as_str);
        active.and_then(|active| active.parse().ok()) == Some(self.server)
    }
}

impl Provider for Robot {
    fn is_routed_here(&mut self) -> Result<bool, Failure> {
        if self.routed.is_some_and(|at| at.elapsed() < CACHE_TTL) {
            return Ok(true);
        }
        let found = self.api.read(&format!("/failover/{}", self.address))?;
        self.routed = self.is_here(&found).then(Instant::now);
        Ok(self.routed.is_some())
    }

    fn route_here(&mut self) -> Result<(), Failure> {
        let form = format!("active_server_ip={}", self.server);
        let answer = self.api.post_form(&format!("/failover/{}", self.address), form)?;
        let code = answer.body.pointer("/error/code").and_then(Value::as_str);
        if code == Some("FAILOVER_ALREADY_ROUTED") || self.is_here(&answer.body) {
            self.routed = Some(Instant::now());
            return Ok(());
        }
        match answer.status {
            // Another move has to end first.
            StatusCode::CONFLICT => Err(Failure::Transient(self.api.describe(&answer))),
            status if status.is_success() => {
                Err(Failure::Transient("Hetzner Robot did not move the address".into()))
            }
            _ => Err(Failure::Refused(self.api.describe(&answer))),
        }
    }
}
