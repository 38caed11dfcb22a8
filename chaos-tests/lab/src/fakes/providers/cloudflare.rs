//! Cloudflare's DNS: one zone, whose records have numbers.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::specification::OpenApi;
use super::{Call, ProviderApi, Reply, Specified};
use crate::name_servers::ZONE;

const ZONE_ID: &str = "023e105f4ecef8ad9ca31a8372d0c353";
const WHEN: &str = "2026-01-01T05:20:00.12345Z";

/// The zone's records by number.
#[derive(Clone, Debug, Default)]
pub struct Cloudflare {
    records: BTreeMap<u32, Value>,
    last: u32,
}

impl Cloudflare {
    /// Adds a record and returns its ID.
    pub fn add(&mut self, kind: &str, name: &str, content: &str, ttl: u32) -> u32 {
        self.put(json!({ "type": kind, "name": name, "content": content, "ttl": ttl, "proxied": false }))
    }

    /// Adds a proxied record, whose TTL is automatic.
    pub fn add_proxied(&mut self, kind: &str, name: &str, content: &str) -> u32 {
        self.put(json!({ "type": kind, "name": name, "content": content, "ttl": 1, "proxied": true }))
    }

    fn put(&mut self, mut record: Value) -> u32 {
        self.last += 1;
        let fields = json!({
            "id": id(self.last), "created_on": WHEN, "modified_on": WHEN, "proxiable": true, "locked": false,
            "zone_id": ZONE_ID, "zone_name": ZONE, "meta": {}, "comment": "", "tags": []
        });
        for (key, value) in fields.as_object().into_iter().flatten() {
            record[key] = value.clone();
        }
        self.records.insert(self.last, record);
        self.last
    }

    /// The contents of the records with this type and name.
    #[must_use]
    pub fn at(&self, kind: &str, name: &str) -> Vec<String> {
        let is_wanted = |record: &&Value| record["type"] == kind && record["name"] == name;
        let content = |record: &Value| record["content"].as_str().unwrap_or_default().to_owned();
        self.records.values().filter(is_wanted).map(content).collect()
    }

    /// Whether all matching records are proxied.
    #[must_use]
    pub fn is_proxied(&self, kind: &str, name: &str) -> bool {
        let mut records =
            self.records.values().filter(|record| record["type"] == kind && record["name"] == name);
        records.all(|record| record["proxied"] == true && record["ttl"] == 1)
    }

    fn batch(&mut self, body: &Value) -> Result<Value, Reply> {
        let list = |key: &str| body[key].as_array().cloned().unwrap_or_default();
        let (before, missing) = (self.clone(), || Self::error(404, "81044", "Record does not exist."));
        let mut done = json!({ "deletes": [], "patches": [], "puts": [], "posts": [] });
        let mut note =
            |key: &str, record: &Value| done[key].as_array_mut().map(|all| all.push(record.clone()));
        for action in list("deletes") {
            let removed = number(&action).and_then(|number| self.records.remove(&number));
            let Some(removed) = removed else {
                *self = before;
                return Err(missing());
            };
            note("deletes", &removed);
        }
        for action in list("patches") {
            let found = number(&action).and_then(|number| self.records.get_mut(&number));
            let Some(record) = found else {
                *self = before;
                return Err(missing());
            };
            for (key, value) in action.as_object().into_iter().flatten() {
                record[key] = value.clone();
            }
            note("patches", record);
        }
        for action in list("posts") {
            let number = self.put(action);
            note("posts", &self.records[&number]);
        }
        Ok(done)
    }
}

impl ProviderApi for Cloudflare {
    fn specification() -> Box<dyn Specified> {
        Box::new(OpenApi::read(include_str!("../../../../api/cloudflare.json")))
    }

    fn answer(&mut self, call: &Call) -> Reply {
        match (call.method.as_str(), call.parts().as_slice()) {
            ("GET", ["zones"]) => {
                let is_ours = call.asks("name") == ZONE;
                let zone = json!({
                    "id": ZONE_ID, "name": ZONE, "account": {}, "activated_on": WHEN, "created_on": WHEN, "modified_on": WHEN,
                    "development_mode": 0, "meta": {}, "name_servers": ["bob.ns.cloudflare.com"], "original_dnshost": null,
                    "original_name_servers": null, "original_registrar": null, "owner": {}
                });
                listed(if is_ours { vec![zone] } else { Vec::new() })
            }
            ("GET", ["zones", ZONE_ID, "dns_records"]) => {
                let at = |record: &&Value| record["name"] == call.asks("name");
                listed(self.records.values().filter(at).cloned().collect())
            }
            ("POST", ["zones", ZONE_ID, "dns_records", "batch"]) => match self.batch(&call.body) {
                Ok(done) => Reply { status: 200, body: good(&done) },
                Err(refused) => refused,
            },
            _ => Self::error(
                404,
                "7003",
                "Could not route to the path, perhaps your object identifier is invalid?",
            ),
        }
    }

    fn error(status: u16, code: &str, message: &str) -> Reply {
        let code: u32 = code.parse().unwrap_or(10_000);
        let errors = json!([{ "code": code, "message": message }]);
        Reply { status, body: json!({ "success": false, "errors": errors, "messages": [], "result": null }) }
    }
}

fn listed(found: Vec<Value>) -> Reply {
    let count = found.len();
    let mut body = good(&Value::Array(found));
    body["result_info"] = json!({ "count": count, "page": 1, "per_page": 100, "total_count": count });
    Reply { status: 200, body }
}

fn good(result: &Value) -> Value {
    json!({ "success": true, "errors": [], "messages": [], "result": result })
}

fn id(number: u32) -> String {
    format!("{number:032x}")
}

fn number(action: &Value) -> Option<u32> {
    u32::from_str_radix(action["id"].as_str()?.trim_start_matches('0'), 16).ok()
}
