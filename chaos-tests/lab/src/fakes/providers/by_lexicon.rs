//! The DNS of ConoHa, Gandi, OVH and Sakura Cloud, as far as `lexicon` uses it: one zone behind four APIs.

use serde_json::{Value, json};

use super::records::Numbered;
use super::{Call, ProviderApi, Reply, Specified, Unspecified};
use crate::name_servers::ZONE;

/// An account with one zone.
#[derive(Clone, Debug, Default)]
pub struct ByLexicon {
    pub zone: Numbered,
}

impl ByLexicon {
    fn conoha(&mut self, call: &Call, path: &[&str]) -> Option<Value> {
        let (body, suffix) = (&call.body, format!(".{ZONE}."));
        match (call.method.as_str(), path) {
            ("GET", []) => return Some(json!({ "domains": [{ "id": 7 }] })),
            ("POST", _) => self.zone.add(
                text(&body["type"]),
                text(&body["name"]).strip_suffix(&suffix)?,
                text(&body["data"]),
                60,
            ),
            ("DELETE", [.., id]) => drop(self.zone.change(call, id)?),
            _ => {}
        }
        let shown = |(id, record): (u64, &Value)| {
            let mut shown = record.clone();
            (shown["id"], shown["name"]) = (json!(id), json!(text(&record["name"]).to_owned() + &suffix));
            shown
        };
        Some(json!({ "records": self.zone.all().map(shown).collect::<Value>() }))
    }

    fn gandi(&mut self, call: &Call, path: &[&str]) -> Option<Value> {
        let ["records", name, kind] = *path else { return Some(json!({})) };
        if call.method == "GET" {
            let values: Vec<String> =
                self.zone.at(kind, name).iter().map(|data| quoted(kind, data)).collect();
            let set =
                json!({ "rrset_type": kind, "rrset_name": name, "rrset_ttl": 300, "rrset_values": values });
            return (!values.is_empty()).then_some(set);
        }
        self.zone.retain(|record| record["type"] != kind || record["name"] != name);
        for value in call.body["rrset_values"].as_array().into_iter().flatten() {
            self.zone.add(kind, name, text(value), 300);
        }
        Some(json!({}))
    }

    fn ovh(&mut self, call: &Call, path: &[&str]) -> Option<Value> {
        let body = &call.body;
        Some(match (call.method.as_str(), path) {
            ("GET", []) => json!([ZONE]),
            (_, [ZONE, "status" | "refresh"]) => json!({ "isDeployed": true }),
            ("GET", [ZONE, "record"]) => {
                let is_asked = |record: &Value| {
                    record["type"] == call.asks("fieldType") && record["name"] == call.asks("subDomain")
                };
                self.zone.all().filter(|(_, record)| is_asked(record)).map(|(id, _)| id).collect()
            }
            ("GET", [ZONE, "record", wanted]) => {
                let (id, record) = self.zone.all().find(|(id, _)| wanted.parse() == Ok(*id))?;
                let target = quoted(text(&record["type"]), text(&record["data"]));
                json!({ "id": id, "fieldType": record["type"], "subDomain": record["name"], "ttl": 60, "target": target })
            }
            ("POST", [ZONE, "record"]) => {
                self.zone.add(text(&body["fieldType"]), text(&body["subDomain"]), text(&body["target"]), 60);
                json!({ "id": 0 })
            }
            ("DELETE", [ZONE, "record", id]) => self.zone.change(call, id).map(|_| json!({}))?,
            _ => return None,
        })
    }

    fn sakura(&mut self, call: &Call) -> Value {
        if let Some(all) = call.body["CommonServiceItem"]["Settings"]["DNS"]["ResourceRecordSets"].as_array()
        {
            self.zone = Numbered::default();
            all.iter().for_each(|one| {
                self.zone.add(text(&one["Type"]), text(&one["Name"]), text(&one["RData"]), 60)
            });
        }
        let shown = |(_, one): (u64, &Value)| json!({ "Type": one["type"], "Name": one["name"], "RData": one["data"], "TTL": 60 });
        let all: Value = self.zone.all().map(shown).collect();
        let item = json!({ "ID": 7, "Status": { "Zone": ZONE }, "Settings": { "DNS": { "ResourceRecordSets": all } } });
        json!({ "CommonServiceItems": [item], "CommonServiceItem": item })
    }
}

impl ProviderApi for ByLexicon {
    fn specification() -> Box<dyn Specified> {
        Box::new(Unspecified)
    }

    fn answer(&mut self, call: &Call) -> Reply {
        let body = match call.parts().as_slice() {
            ["v1", "domains", path @ ..] => self.conoha(call, path),
            ["v5", "livedns", "domains", ZONE, path @ ..] => self.gandi(call, path),
            ["1.0", "auth", "time"] => Some(json!(1_800_000_000)),
            ["1.0", "domain", "zone", path @ ..] => self.ovh(call, path),
            ["cloud", ..] => Some(self.sakura(call)),
            _ => None,
        };
        body.map_or_else(|| Self::error(404, "", "Not found"), |body| Reply { status: 200, body })
    }

    fn error(status: u16, _: &str, message: &str) -> Reply {
        Reply { status, body: json!({ "message": message }) }
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// As in a zone file.
fn quoted(kind: &str, data: &str) -> String {
    if kind == "TXT" { format!("\"{data}\"") } else { data.into() }
}
