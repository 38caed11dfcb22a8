//! Scaleway: instances of one zone, and a flexible IP. No specification has a free licence; this follows Scaleway's Python SDK.

use serde_json::{Value, json};

use super::machines::{Fleet, id};
use super::{Call, ProviderApi, Reply, Specified, Unspecified};

#[derive(Clone, Debug, Default)]
pub struct Scaleway(pub Fleet);

impl Scaleway {
    fn server(&self, place: usize) -> Value {
        let state = self.0.fenced.power(place, "running", "stopped in place");
        json!({ "id": place.to_string(), "state": state, "public_ips": [{ "address": self.0.servers[place] }] })
    }
}

impl ProviderApi for Scaleway {
    fn specification() -> Box<dyn Specified> {
        Box::new(Unspecified)
    }

    fn answer(&mut self, call: &Call) -> Reply {
        let parts = call.parts();
        let body = match (call.method.as_str(), parts.strip_prefix(&["instance", "v1", "zones", "fr-par-1"]))
        {
            ("GET", Some(["servers"])) => {
                let found = self.0.with_address(call.asks("with_ip")).map(|place| self.server(place));
                json!({ "servers": found.as_slice() })
            }
            ("GET", Some(["servers", server])) => json!({ "server": self.server(id(server)) }),
            ("POST", Some(["servers", server, "action"])) if call.body["action"] == "stop_in_place" => {
                self.0.fenced.off.insert(id(server));
                json!({ "task": { "status": "pending" } })
            }
            ("GET" | "PATCH", Some(["ips", ip])) if *ip == self.0.floating => {
                self.0.holder = call.body["server"].as_str().map(id).or(self.0.holder);
                let server = self.0.holder.map(|place| json!({ "id": place.to_string() }));
                let state = if server.is_some() { "attached" } else { "detached" };
                json!({ "ip": { "address": ip, "server": server, "state": state } })
            }
            _ => return Self::error(404, "not_found", "resource is not found"),
        };
        Reply { status: 200, body }
    }

    fn error(status: u16, code: &str, message: &str) -> Reply {
        Reply { status, body: json!({ "type": code, "message": message }) }
    }
}
