//! DigitalOcean: droplets, reserved IPs that are assigned to them, and a zone.

use std::net::IpAddr;

use serde_json::{Value, json};

use super::machines::{self, Fenced, Rentals};
use super::records::Numbered;
use super::specification::OpenApi;
use super::{Call, ProviderApi, Reply, Specified};
use crate::name_servers::ZONE;

#[derive(Clone, Debug, Default)]
pub struct DigitalOcean {
    pub zone: Numbered,
    droplets: Vec<IpAddr>,
    pub fenced: Fenced,
    pub rentals: Rentals,
    reserved: Vec<(IpAddr, Option<usize>)>,
    /// Makes action lookups return 404, as the real API does for some addresses.
    pub hides_actions: bool,
    /// Whether actions are accepted, and then fail.
    pub fails: bool,
}

impl DigitalOcean {
    pub fn add_droplet(&mut self, address: IpAddr) {
        self.droplets.push(address);
    }

    /// Adds an unassigned reserved IP.
    pub fn add_reserved_ip(&mut self, address: IpAddr) {
        self.reserved.push((address, None));
    }

    /// The droplet to which a reserved IP is assigned.
    #[must_use]
    pub fn routed_to(&self, address: IpAddr) -> Option<IpAddr> {
        let (_, droplet) = self.reserved.iter().find(|(ip, _)| *ip == address)?;
        self.droplets.get((*droplet)?).copied()
    }

    fn droplet(&self, place: usize) -> Value {
        let mut shown = specified().sample("droplet");
        let network = json!({ "ip_address": self.droplets[place], "netmask": "255.255.255.0", "gateway": "192.0.2.254", "type": "public" });
        shown["id"] = json!(place);
        (shown["name"], shown["locked"]) =
            (json!(self.rentals.name(place)), json!(self.rentals.locked.contains(&place)));
        shown["status"] = json!(self.fenced.power(place, "active", "off"));
        shown["networks"] = json!({ "v4": [network], "v6": [] });
        shown
    }

    fn action(status: &str) -> Value {
        let mut shown = specified().sample("action");
        (shown["id"], shown["status"], shown["type"]) = (json!(1), json!(status), json!("assign_ip"));
        json!({ "action": shown })
    }
}

impl ProviderApi for DigitalOcean {
    fn specification() -> Box<dyn Specified> {
        Box::new(specified())
    }

    fn answer(&mut self, call: &Call) -> Reply {
        let done = |status, body| Reply { status, body };
        let parts = call.parts();
        let reserved = parts.get(2).and_then(|ip| ip.parse::<IpAddr>().ok());
        let place = reserved.and_then(|ip| self.reserved.iter().position(|(known, _)| *known == ip));
        match (call.method.as_str(), parts.as_slice(), place) {
            ("GET", ["v2", "droplets"], _) => {
                let all: Vec<Value> = (0..self.droplets.len()).map(|place| self.droplet(place)).collect();
                let total = all.len();
                done(200, json!({ "droplets": all, "links": {}, "meta": { "total": total } }))
            }
            ("POST", ["v2", "droplets"], _) => {
                let id = self.rentals.create(
                    &mut self.droplets,
                    call.body["name"].as_str(),
                    call.body["user_data"].as_str(),
                );
                done(202, json!({ "droplet": self.droplet(id), "links": { "actions": [] } }))
            }
            ("GET", ["v2", "droplets", id], _) => {
                done(200, json!({ "droplet": self.droplet(machines::id(id)) }))
            }
            ("POST", ["v2", "droplets", id, "actions"], _) if call.body["type"] == "power_off" => {
                self.fenced.off.insert(machines::id(id));
                done(201, Self::action("in-progress"))
            }
            ("GET", ["v2", "firewalls"], _) => {
                let shown = |(droplet, id): &(usize, u64)| json!({ "id": id.to_string(), "name": "web", "status": "succeeded", "droplet_ids": [droplet] });
                let all: Vec<Value> = self.fenced.firewalls.iter().map(shown).collect();
                done(200, json!({ "firewalls": all, "links": {}, "meta": { "total": all.len() } }))
            }
            (method, ["v2", "firewalls", id, "droplets"], _) => {
                let pair = (machines::id(&call.body["droplet_ids"][0].to_string()), machines::id(id));
                let all = &mut self.fenced.firewalls;
                if method == "POST" {
                    all.insert(pair)
                } else {
                    all.remove(&pair)
                };
                done(204, Value::Null)
            }
            ("GET", ["v2", "reserved_ips", ip], Some(place)) => {
                let mut shown = specified().sample("reserved_ip");
                let droplet = self.reserved[place].1.map_or(Value::Null, |droplet| self.droplet(droplet));
                (shown["ip"], shown["droplet"]) = (json!(ip), droplet);
                done(200, json!({ "reserved_ip": shown }))
            }
            ("POST", ["v2", "reserved_ips", _, "actions"], Some(place)) => {
                let droplet = call.body["droplet_id"].as_u64().and_then(|id| usize::try_from(id).ok());
                if !self.fails {
                    self.reserved[place].1 = droplet;
                }
                done(201, Self::action("in-progress"))
            }
            ("GET", ["v2", "reserved_ips", _, "actions", _], Some(_)) if !self.hides_actions => {
                done(200, Self::action(if self.fails { "errored" } else { "completed" }))
            }
            ("GET", ["v2", "domains", ZONE, "records"], _) => {
                // One record per page, to test pagination.
                let page: usize = call.asks("page").parse().unwrap_or(1);
                let all: Vec<Value> =
                    self.zone.all().map(|(number, record)| numbered(number, record)).collect();
                let next =
                    format!("https://api.digitalocean.com/v2/domains/{ZONE}/records?page={}", page + 1);
                let links = if page < all.len() { json!({ "pages": { "next": next } }) } else { json!({}) };
                let records: Vec<Value> = all.get(page - 1).cloned().into_iter().collect();
                done(
                    200,
                    json!({ "domain_records": records, "links": links, "meta": { "total": all.len() } }),
                )
            }
            ("POST", ["v2", "domains", ZONE, "records"], _) => {
                let number = self.zone.put(&call.body);
                done(201, json!({ "domain_record": numbered(number, &call.body) }))
            }
            ("PATCH" | "DELETE", ["v2", "domains", ZONE, "records", number], _) => {
                match (self.zone.change(call, number), number.parse()) {
                    (Some(Value::Null), _) => done(204, Value::Null),
                    (Some(record), Ok(number)) => {
                        done(200, json!({ "domain_record": numbered(number, &record) }))
                    }
                    _ => Self::error(404, "not_found", "The resource you requested could not be found."),
                }
            }
            _ => Self::error(404, "not_found", "The resource you were accessing could not be found."),
        }
    }

    fn error(status: u16, code: &str, message: &str) -> Reply {
        let body =
            json!({ "id": code, "message": message, "request_id": "4d9d8375-3c56-4925-a3e7-eb137fed17e9" });
        Reply { status, body }
    }
}

fn numbered(number: u64, record: &Value) -> Value {
    let mut shown = record.clone();
    shown["id"] = json!(number);
    shown
}

fn specified() -> OpenApi {
    OpenApi::read(include_str!("../../../../api/digitalocean.json"))
}
