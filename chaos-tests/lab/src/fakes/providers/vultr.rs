//! Vultr: servers, reserved IPs that are attached to them, and a zone.

use std::net::IpAddr;

use base64ct::{Base64, Encoding as _};
use serde_json::{Value, json};

use super::machines::{self, Fenced, Rentals};
use super::records::Numbered;
use super::specification::OpenApi;
use super::{Call, ProviderApi, Reply, Specified};
use crate::name_servers::ZONE;

#[derive(Clone, Debug, Default)]
pub struct Vultr {
    pub zone: Numbered,
    instances: Vec<IpAddr>,
    pub fenced: Fenced,
    pub rentals: Rentals,
    reserved: Vec<(IpAddr, Option<usize>)>,
    /// The number of attach requests that fail after a detach.
    pub slowness: u32,
    refusals: u32,
}

impl Vultr {
    pub fn add_instance(&mut self, address: IpAddr) {
        self.instances.push(address);
    }

    /// Adds an address that is attached to no server.
    pub fn add_reserved_ip(&mut self, address: IpAddr) {
        self.reserved.push((address, None));
    }

    /// The server to which an address is attached.
    #[must_use]
    pub fn routed_to(&self, address: IpAddr) -> Option<IpAddr> {
        let (_, instance) = self.reserved.iter().find(|(ip, _)| *ip == address)?;
        self.instances.get((*instance)?).copied()
    }

    fn reserved_ip(&self, place: usize) -> Value {
        let mut shown = specified().sample("reserved-ip");
        let (ip, instance) = self.reserved[place];
        let instance = instance.map_or(String::new(), |instance| instance.to_string());
        shown["id"] = json!(place.to_string());
        (shown["subnet"], shown["instance_id"]) = (json!(ip), json!(instance));
        shown
    }

    fn instance(&self, place: usize) -> Value {
        let mut shown = specified().sample("instance");
        (shown["id"], shown["main_ip"]) = (json!(place.to_string()), json!(self.instances[place]));
        shown["label"] = json!(self.rentals.name(place));
        shown["status"] = json!(if self.rentals.locked.contains(&place) { "suspended" } else { "active" });
        shown["power_status"] = json!(self.fenced.power(place, "running", "stopped"));
        shown["firewall_group_id"] =
            self.fenced.firewalls_of(place).map(|id| id.to_string()).collect::<String>().into();
        shown
    }

    fn attach(&mut self, place: usize, call: &Call) -> Reply {
        let taken = || Self::error(400, "", "Floating IPv4 address is already attached to another server");
        let instance = call.body["instance_id"].as_str().and_then(|id| id.parse().ok());
        match (self.reserved[place].1, instance) {
            (None, _) if self.refusals > 0 => {
                self.refusals -= 1;
                taken()
            }
            (Some(_), _) => taken(),
            (None, Some(instance)) => {
                self.reserved[place].1 = Some(instance);
                Reply { status: 204, body: Value::Null }
            }
            (None, None) => Self::error(404, "", "Invalid instance"),
        }
    }
}

impl ProviderApi for Vultr {
    fn specification() -> Box<dyn Specified> {
        Box::new(specified())
    }

    fn answer(&mut self, call: &Call) -> Reply {
        let parts = call.parts();
        let number = |place: usize| parts.get(place).and_then(|number| number.parse::<usize>().ok());
        let reserved = number(1).filter(|place| *place < self.reserved.len());
        match (call.method.as_str(), parts.as_slice(), reserved) {
            ("GET", ["domains", ZONE, "records"], _) => {
                // One record per page, to test pagination.
                let at = call.asks("cursor").parse().unwrap_or(0);
                let all: Vec<Value> = self.zone.all().map(|(number, record)| shown(number, record)).collect();
                let next = if at + 1 < all.len() { (at + 1).to_string() } else { String::new() };
                let page: Vec<Value> = all.get(at).cloned().into_iter().collect();
                let meta = json!({ "total": all.len(), "links": { "next": next, "prev": "" } });
                Reply { status: 200, body: json!({ "records": page, "meta": meta }) }
            }
            ("POST", ["domains", ZONE, "records"], _) => {
                let is_quoted = call.body["data"].as_str().is_some_and(|data| data.starts_with('"'));
                if call.body["type"] == "TXT" && !is_quoted {
                    return Self::error(400, "", "Invalid TXT record: it needs quotation marks");
                }
                let number = self.zone.put(&call.body);
                Reply { status: 201, body: json!({ "record": shown(number, &call.body) }) }
            }
            ("PATCH" | "DELETE", ["domains", ZONE, "records", number], _) => {
                match self.zone.change(call, number) {
                    Some(_) => Reply { status: 204, body: Value::Null },
                    None => Self::error(404, "", "Invalid record"),
                }
            }
            ("GET", ["instances"], _) => {
                let all: Vec<Value> = (0..self.instances.len()).map(|place| self.instance(place)).collect();
                Reply { status: 200, body: json!({ "instances": all, "meta": whole(all.len()) }) }
            }
            ("POST", ["instances"], _) => {
                let user_data = Base64::decode_vec(call.body["user_data"].as_str().unwrap_or_default())
                    .unwrap_or_default();
                let id = self.rentals.create(
                    &mut self.instances,
                    call.body["label"].as_str(),
                    str::from_utf8(&user_data).ok(),
                );
                Reply { status: 202, body: json!({ "instance": self.instance(id) }) }
            }
            ("GET", ["instances", id], _) => {
                Reply { status: 200, body: json!({ "instance": self.instance(machines::id(id)) }) }
            }
            ("PATCH", ["instances", id], _) => {
                let group = call.body["firewall_group_id"].as_str().unwrap_or_default();
                self.fenced.replace_firewalls(machines::id(id), machines::id(group));
                Reply { status: 202, body: json!({ "instance": self.instance(machines::id(id)) }) }
            }
            ("POST", ["instances", id, "halt"], _) => {
                self.fenced.off.insert(machines::id(id));
                Reply { status: 204, body: Value::Null }
            }
            ("GET", ["reserved-ips"], _) => {
                let all: Vec<Value> = (0..self.reserved.len()).map(|place| self.reserved_ip(place)).collect();
                Reply { status: 200, body: json!({ "reserved_ips": all, "meta": whole(all.len()) }) }
            }
            ("GET", ["reserved-ips", _], Some(place)) => {
                Reply { status: 200, body: json!({ "reserved_ip": self.reserved_ip(place) }) }
            }
            ("POST", ["reserved-ips", _, "detach"], Some(place)) => {
                (self.reserved[place].1, self.refusals) = (None, self.slowness);
                Reply { status: 204, body: Value::Null }
            }
            ("POST", ["reserved-ips", _, "attach"], Some(place)) => self.attach(place, call),
            _ => Self::error(404, "", "Invalid resource"),
        }
    }

    fn error(status: u16, _: &str, message: &str) -> Reply {
        Reply { status, body: json!({ "error": message, "status": status }) }
    }
}

fn shown(number: u64, record: &Value) -> Value {
    let mut shown = record.clone();
    (shown["id"], shown["priority"]) = (json!(number.to_string()), json!(0));
    shown
}

fn whole(total: usize) -> Value {
    json!({ "total": total, "links": { "next": "", "prev": "" } })
}

fn specified() -> OpenApi {
    OpenApi::read(include_str!("../../../../api/vultr.json"))
}
