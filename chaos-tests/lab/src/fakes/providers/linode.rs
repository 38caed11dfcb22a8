//! Linode's DNS, as far as `lexicon` uses it.

use serde_json::{Value, json};

use super::records::Numbered;
use super::{Call, ProviderApi, Reply, Specified, Unspecified};
use crate::name_servers::ZONE;

/// An account with one zone.
#[derive(Clone, Debug, Default)]
pub struct Linode {
    pub zone: Numbered,
}

impl ProviderApi for Linode {
    /// The requests come from lexicon, so they are not validated.
    fn specification() -> Box<dyn Specified> {
        Box::new(Unspecified)
    }

    fn answer(&mut self, call: &Call) -> Reply {
        let list = |found: Vec<Value>| {
            let results = found.len();
            Reply { status: 200, body: json!({ "data": found, "page": 1, "pages": 1, "results": results }) }
        };
        match (call.method.as_str(), call.parts().as_slice()) {
            ("GET", ["v4", "domains"]) => list(vec![json!({ "id": 7, "domain": ZONE })]),
            ("GET", ["v4", "domains", "7", "records"]) => {
                let shown = |(id, record): (u64, &Value)| {
                    let (kind, name, target) = (&record["type"], &record["name"], &record["data"]);
                    json!({ "id": id, "type": kind, "name": name, "target": target, "ttl_sec": 300 })
                };
                list(self.zone.all().map(shown).collect())
            }
            ("POST", ["v4", "domains", "7", "records"]) => {
                let Value::Object(asked) = &call.body else { return Self::error(400, "", "no record") };
                let text = |key: &str| asked.get(key).and_then(Value::as_str).unwrap_or_default();
                self.zone.add(text("type"), text("name"), text("target"), 300);
                Reply { status: 200, body: json!({}) }
            }
            ("DELETE", ["v4", "domains", "7", "records", number]) => match self.zone.change(call, number) {
                Some(_) => Reply { status: 200, body: json!({}) },
                None => Self::error(404, "", "Not found"),
            },
            _ => Self::error(404, "", "Not found"),
        }
    }

    fn error(status: u16, _: &str, message: &str) -> Reply {
        Reply { status, body: json!({ "errors": [{ "reason": message }] }) }
    }
}
