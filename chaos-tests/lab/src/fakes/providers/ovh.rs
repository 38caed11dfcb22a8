//! OVH: VPSs and an Additional IP. No specification has a free licence; this follows the public clients of its API.

use serde_json::json;

use super::machines::{Fleet, id};
use super::{Call, ProviderApi, Reply, Specified, Unspecified};

#[derive(Clone, Debug, Default)]
pub struct Ovh {
    pub fleet: Fleet,
    /// Whether another move is pending.
    pub is_busy: bool,
    /// Whether moves are accepted, and then fail.
    pub fails: bool,
}

impl ProviderApi for Ovh {
    fn specification() -> Box<dyn Specified> {
        Box::new(Unspecified)
    }

    fn answer(&mut self, call: &Call) -> Reply {
        let (fleet, missing) =
            (&mut self.fleet, Self::error(404, "Client::NotFound", "This service does not exist"));
        let floating = format!("{}%2F32", fleet.floating);
        let shown = |kind: &str, to: Option<usize>| json!({ "type": kind, "routedTo": { "serviceName": to.map(|place| format!("vps-{place}")) } });
        let body = match (call.method.as_str(), call.parts().as_slice()) {
            ("GET", ["ip", ip]) if *ip == floating => shown("failover", fleet.holder),
            ("GET", ["ip", ip]) => match fleet.with_address(ip.trim_end_matches("%2F32")) {
                None => return missing,
                server => shown("vps", server),
            },
            ("GET", ["ip", _, "task"]) => json!(self.is_busy.then_some(6).as_slice()),
            ("GET", ["ip", _, "task", "7"]) => {
                json!({ "status": if self.fails { "ovhError" } else { "done" } })
            }
            ("POST", ["ip", ip, "move"]) if *ip == floating => {
                if !self.fails {
                    fleet.holder = call.body["to"].as_str().map(id);
                }
                json!({ "taskId": 7, "status": "init" })
            }
            ("GET", ["vps", name]) => json!({ "state": fleet.fenced.power(id(name), "running", "stopped") }),
            ("POST", ["vps", name, "stop"]) => {
                fleet.fenced.off.insert(id(name));
                json!({ "id": 8, "state": "todo" })
            }
            _ => return missing,
        };
        Reply { status: 200, body }
    }

    fn error(status: u16, code: &str, message: &str) -> Reply {
        Reply { status, body: json!({ "class": code, "message": message }) }
    }
}
