//! Hetzner Robot: dedicated servers, and failover IPs that are routed to them. There is no specification of its webservice; this follows its
//! documentation.

use std::net::IpAddr;

use serde_json::{Value, json};

use super::{Call, ProviderApi, Reply, Specified, Unspecified};

const READS_PER_HOUR_MAX: u32 = 100;
const MOVES_PER_HOUR_MAX: u32 = 50;

#[derive(Clone, Debug, Default)]
pub struct Robot {
    servers: Vec<IpAddr>,
    failover: Vec<(IpAddr, Option<IpAddr>)>,
    /// Requests about failover IPs. No test lasts an hour, so they are never reset.
    reads: u32,
    moves: u32,
}

impl Robot {
    pub fn add_server(&mut self, address: IpAddr) {
        self.servers.push(address);
    }

    /// Adds an address that is routed nowhere.
    pub fn add_failover_ip(&mut self, address: IpAddr) {
        self.failover.push((address, None));
    }

    /// The server to which an address is routed.
    #[must_use]
    pub fn routed_to(&self, address: IpAddr) -> Option<IpAddr> {
        self.failover.iter().find(|(ip, _)| *ip == address)?.1
    }

    fn shown(&self, address: IpAddr) -> Reply {
        let home = self.servers.first();
        let body = json!({ "failover": {
            "ip": address, "netmask": "255.255.255.255", "server_ip": home, "server_number": 321,
            "active_server_ip": self.routed_to(address)
        } });
        Reply { status: 200, body }
    }
}

impl ProviderApi for Robot {
    fn specification() -> Box<dyn Specified> {
        Box::new(Unspecified)
    }

    fn answer(&mut self, call: &Call) -> Reply {
        let parts = call.parts();
        let address = parts.get(1).and_then(|ip| ip.parse::<IpAddr>().ok());
        let known = address.filter(|address| self.failover.iter().any(|(ip, _)| ip == address));
        let (count, most) = if call.writes() {
            (&mut self.moves, MOVES_PER_HOUR_MAX)
        } else {
            (&mut self.reads, READS_PER_HOUR_MAX)
        };
        *count += u32::from(known.is_some());
        if *count > most {
            return Self::error(403, "RATE_LIMIT_EXCEEDED", "Rate limit exceeded");
        }
        match (call.method.as_str(), parts.as_slice(), known) {
            ("GET", ["server"], _) => {
                let server = |ip: &IpAddr| json!({ "server": { "server_ip": ip, "server_number": 321 } });
                Reply { status: 200, body: Value::Array(self.servers.iter().map(server).collect()) }
            }
            ("GET", ["failover", _], Some(address)) => self.shown(address),
            ("POST", ["failover", _], Some(address)) => {
                let form = call.body.as_str().unwrap_or_default();
                let to = form.strip_prefix("active_server_ip=").and_then(|to| to.parse().ok());
                let Some(to) = to.filter(|to| self.servers.contains(to)) else {
                    return Self::error(404, "FAILOVER_NEW_SERVER_NOT_FOUND", "Destination server not found");
                };
                if self.routed_to(address) == Some(to) {
                    return Self::error(409, "FAILOVER_ALREADY_ROUTED", "It is already routed there");
                }
                self.failover.iter_mut().filter(|(ip, _)| *ip == address).for_each(|(_, at)| *at = Some(to));
                self.shown(address)
            }
            _ => Self::error(404, "NOT_FOUND", "Failover IP address not found"),
        }
    }

    fn error(status: u16, code: &str, message: &str) -> Reply {
        Reply { status, body: json!({ "error": { "status": status, "code": code, "message": message } }) }
    }
}
