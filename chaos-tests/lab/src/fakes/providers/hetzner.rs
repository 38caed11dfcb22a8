//! Hetzner Cloud: servers, floating IPs and a zone. Changes are asynchronous actions.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde_json::{Value, json};

use super::machines::{self, Fenced, Rentals};
use super::specification::OpenApi;
use super::{Call, ProviderApi, Reply, Specified};
use crate::name_servers::ZONE;

const WHEN: &str = "2026-01-01T05:20:00Z";

#[derive(Clone, Debug, Default)]
pub struct Hetzner {
    /// The sets of records by name and type: the values and the TTL.
    sets: BTreeMap<(String, String), (Vec<String>, Option<u64>)>,
    /// The number of polls for which an action stays `running`.
    pub slowness: u32,
    /// Simulates a provider outage or a suspended account.
    pub unavailable: bool,
    /// Whether the next action fails after it was accepted.
    pub fails: bool,
    actions: Vec<(u32, bool)>,
    /// The floating IPs, each with its server, and the servers by address.
    floating: Vec<(IpAddr, Option<usize>)>,
    servers: Vec<IpAddr>,
    pub fenced: Fenced,
    pub rentals: Rentals,
}

impl Hetzner {
    /// What a name server returns for a name in the zone.
    #[must_use]
    pub fn at(&self, kind: &str, name: &str) -> Vec<String> {
        self.sets.get(&(name.into(), kind.into())).map(|(values, _)| values.clone()).unwrap_or_default()
    }

    /// Creates or replaces a record set.
    pub fn put(&mut self, kind: &str, name: &str, values: &[&str], ttl: Option<u64>) {
        let values = values.iter().map(ToString::to_string).collect();
        self.sets.insert((name.into(), kind.into()), (values, ttl));
    }

    /// Adds a server. Its ID is its index.
    pub fn add_server(&mut self, address: IpAddr) {
        self.servers.push(address);
    }

    /// Adds an unassigned floating IP.
    pub fn add_floating_ip(&mut self, address: IpAddr) {
        self.floating.push((address, None));
    }

    /// The server to which a floating IP is assigned.
    #[must_use]
    pub fn routed_to(&self, address: IpAddr) -> Option<IpAddr> {
        let (_, server) = self.floating.iter().find(|(ip, _)| *ip == address)?;
        self.servers.get((*server)?).copied()
    }

    /// Reassigns a floating IP without an API call.
    pub fn assign(&mut self, address: IpAddr, to: IpAddr) {
        let server = self.servers.iter().position(|server| *server == to);
        self.floating.iter_mut().filter(|(ip, _)| *ip == address).for_each(|(_, at)| *at = server);
    }

    fn shown_floating(&self, place: usize) -> Value {
        let mut shown = specified().sample("floating_ip");
        let (ip, server) = self.floating[place];
        (shown["id"], shown["ip"], shown["server"]) = (json!(place), json!(ip), json!(server));
        shown["type"] = json!(if ip.is_ipv4() { "ipv4" } else { "ipv6" });
        shown
    }

    fn shown_server(&self, place: usize) -> Value {
        let mut shown = specified().sample("server");
        shown["id"] = json!(place);
        shown["name"] = json!(self.rentals.name(place));
        shown["locked"] = json!(false);
        shown["public_net"]["ipv6"]["blocked"] = json!(false);
        shown["public_net"]["ipv4"]["blocked"] = json!(self.rentals.locked.contains(&place));
        shown["public_net"]["ipv4"]["ip"] = json!(self.servers[place]);
        shown["status"] = json!(self.fenced.power(place, "running", "off"));
        shown["public_net"]["firewalls"] =
            self.fenced.firewalls_of(place).map(|id| json!({ "id": id, "status": "applied" })).collect();
        shown
    }

    fn act(&mut self, change: impl FnOnce(&mut Self)) -> Value {
        let fails = std::mem::take(&mut self.fails);
        if !fails {
            change(self);
        }
        self.actions.push((self.slowness, fails));
        self.action(self.actions.len())
    }

    /// Each poll advances the action.
    fn action(&mut self, id: usize) -> Value {
        let (left, fails) = self.actions.get_mut(id.wrapping_sub(1)).map_or((0, false), |(left, fails)| {
            let now = *left;
            *left = left.saturating_sub(1);
            (now, *fails)
        });
        let (status, error) = match (left, fails) {
            (0, false) => ("success", Value::Null),
            (0, true) => ("error", json!({ "code": "action_failed", "message": "Action failed" })),
            _ => ("running", Value::Null),
        };
        let finished = if left == 0 { json!(WHEN) } else { Value::Null };
        json!({
            "id": id, "command": "set_rrset_records", "status": status, "progress": if left == 0 { 100 } else { 50 },
            "started": WHEN, "finished": finished, "resources": [{ "id": 42, "type": "zone" }], "error": error
        })
    }
}

impl ProviderApi for Hetzner {
    fn specification() -> Box<dyn Specified> {
        Box::new(specified())
    }

    fn answer(&mut self, call: &Call) -> Reply {
        if self.unavailable {
            return Self::error(503, "service_error", "Service unavailable");
        }
        let done = |status, body| Reply { status, body };
        let values = |body: &Value| -> Vec<String> {
            let records = body["records"].as_array().into_iter().flatten();
            records.filter_map(|record| record["value"].as_str().map(String::from)).collect()
        };
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        match (call.method.as_str(), call.parts().as_slice()) {
            ("GET", ["actions", id]) => {
                done(200, json!({ "action": self.action(id.parse().unwrap_or_default()) }))
            }
            ("GET", ["floating_ips"]) => {
                let all: Vec<Value> =
                    (0..self.floating.len()).map(|place| self.shown_floating(place)).collect();
                done(200, json!({ "floating_ips": all, "meta": one_page(all.len()) }))
            }
            ("GET", ["servers"]) => {
                let all: Vec<Value> = (0..self.servers.len()).map(|place| self.shown_server(place)).collect();
                done(200, json!({ "servers": all, "meta": one_page(all.len()) }))
            }
            // The cut specification lacks these lists, and stead only asks whether they are empty.
            ("GET", [list @ ("images" | "server_types" | "locations")]) => {
                done(200, json!({ *list: [{ "name": call.asks("name") }] }))
            }
            ("POST", ["servers"]) => {
                let id = self.rentals.create(
                    &mut self.servers,
                    call.body["name"].as_str(),
                    call.body["user_data"].as_str(),
                );
                let (server, action) = (self.shown_server(id), self.act(|_| ()));
                done(
                    201,
                    json!({ "server": server, "action": action, "next_actions": [], "root_password": null }),
                )
            }
            ("GET", ["servers", id]) => done(200, json!({ "server": self.shown_server(machines::id(id)) })),
            ("POST", ["servers", id, "actions", "poweroff"]) => {
                let action = self.act(|project| project.fenced.off.extend([machines::id::<usize>(id)]));
                done(201, json!({ "action": action }))
            }
            ("POST", ["firewalls", id, "actions", change]) => {
                let server = &call.body[change.trim_end_matches("_resources")][0]["server"]["id"];
                let pair = (machines::id(&server.to_string()), machines::id(id));
                let action = self.act(|project| {
                    let all = &mut project.fenced.firewalls;
                    if change.starts_with("apply") {
                        all.insert(pair)
                    } else {
                        all.remove(&pair)
                    };
                });
                done(201, json!({ "actions": [action] }))
            }
            ("GET" | "PUT", ["floating_ips", id]) => {
                match id.parse().ok().filter(|id| *id < self.floating.len()) {
                    Some(id) => done(200, json!({ "floating_ip": self.shown_floating(id) })),
                    None => Self::error(404, "not_found", "Floating IP not found"),
                }
            }
            ("POST", ["floating_ips", id, "actions", "assign"]) => {
                let (id, to) =
                    (id.parse::<usize>(), call.body["server"].as_u64().and_then(|to| to.try_into().ok()));
                let action = self.act(|project| {
                    if let Some((_, server)) = id.ok().and_then(|id| project.floating.get_mut(id)) {
                        *server = to;
                    }
                });
                done(201, json!({ "action": action }))
            }
            ("GET", ["zones", ZONE, "rrsets"]) => {
                let sets = self.sets.iter().filter(|((name, _), _)| name == call.asks("name"));
                let sets: Vec<Value> = sets.map(|((name, kind), set)| shown(name, kind, set)).collect();
                done(200, json!({ "rrsets": sets, "meta": one_page(sets.len()) }))
            }
            ("POST", ["zones", ZONE, "rrsets"]) => {
                let key = (text(&call.body["name"]), text(&call.body["type"]));
                if self.sets.contains_key(&key) {
                    return Self::error(409, "uniqueness_error", "RRSet already exists");
                }
                let set = (values(&call.body), call.body["ttl"].as_u64());
                let rrset = shown(&key.0, &key.1, &set);
                let action = self.act(|zone| drop(zone.sets.insert(key, set)));
                done(201, json!({ "action": action, "rrset": rrset }))
            }
            (method, ["zones", ZONE, "rrsets", name, kind, rest @ ..]) => {
                let key = ((*name).to_owned(), (*kind).to_owned());
                if !self.sets.contains_key(&key) && rest != ["actions", "add_records"] {
                    return Self::error(404, "not_found", "RRSet not found");
                }
                let body = call.body.clone();
                let action = match (method, rest) {
                    ("DELETE", []) => self.act(|zone| drop(zone.sets.remove(&key))),
                    ("POST", ["actions", "set_records"]) => self.act(|zone| {
                        zone.sets.entry(key).and_modify(|(records, _)| *records = values(&body));
                    }),
                    ("POST", ["actions", "add_records"]) => {
                        self.act(|zone| zone.sets.entry(key).or_default().0.extend(values(&body)))
                    }
                    ("POST", ["actions", "remove_records"]) => self.act(|zone| {
                        zone.sets.entry(key).or_default().0.retain(|value| !values(&body).contains(value));
                        zone.sets.retain(|_, (records, _)| !records.is_empty());
                    }),
                    ("POST", ["actions", "change_ttl"]) => self.act(|zone| {
                        zone.sets.entry(key).and_modify(|(_, ttl)| *ttl = body["ttl"].as_u64());
                    }),
                    _ => return Self::error(404, "not_found", "no such action"),
                };
                done(201, json!({ "action": action }))
            }
            _ => Self::error(404, "not_found", "Zone not found"),
        }
    }

    fn error(status: u16, code: &str, message: &str) -> Reply {
        Reply { status, body: json!({ "error": { "code": code, "message": message, "details": null } }) }
    }
}

fn specified() -> OpenApi {
    OpenApi::read(include_str!("../../../../api/hetzner.json"))
}

fn one_page(total: usize) -> Value {
    let page = json!({
        "page": 1, "per_page": 50, "previous_page": null, "next_page": null, "last_page": 1, "total_entries": total
    });
    json!({ "pagination": page })
}

fn shown(name: &str, kind: &str, (values, ttl): &(Vec<String>, Option<u64>)) -> Value {
    let records: Vec<Value> = values.iter().map(|value| json!({ "value": value, "comment": "" })).collect();
    json!({
        "id": format!("{name}/{kind}"), "name": name, "type": kind, "ttl": ttl, "labels": {}, "protection": { "change": false },
        "records": records, "zone": 42
    })
}
