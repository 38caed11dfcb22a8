//! Hetzner Cloud DNS. The token needs "Read & Write" and can change everything in its project, so keep the
//! zone in a separate project.
//!
//! The API has no conditional or batch updates: addresses are written first, then the mark. The holder's next
//! check corrects a late write by a former holder.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde_json::{Value, json};
use stead_proto::dns::{Dns, MARK_LABEL, Records};
use ureq::http::Method;

use super::{Failure, Service, TextChange};
use crate::api::{items, text};
use crate::hetzner::Project;

/// The default TTL of a new zone.
const ZONE_TTL_S: u32 = 3_600;

#[derive(Debug)]
pub(super) struct Hetzner {
    project: Project,
    dns: Dns,
    host: String,
    /// The record types found by the last read.
    kinds: BTreeSet<&'static str>,
}

impl Hetzner {
    pub(super) fn open(dns: &Dns, host: &str) -> Result<Self, Failure> {
        let project = Project::open(dns.server.as_deref(), &dns.token_file)?;
        Ok(Self { project, dns: dns.clone(), host: host.to_ascii_lowercase(), kinds: BTreeSet::new() })
    }

    /// The name relative to the zone.
    fn label(&self, kind: &str) -> String {
        let [name, mark] = super::labels(&self.dns, &self.host, "@");
        if kind == "TXT" { mark } else { name }
    }

    /// Replaces all records of one type.
    fn put(&self, kind: &'static str, values: Vec<String>, ttl: Option<u32>) -> Result<(), Failure> {
        let sets = format!("/zones/{}/rrsets", self.dns.zone);
        let (name, exists) = (self.label(kind), self.kinds.contains(kind));
        let one = format!("{sets}/{name}/{kind}");
        let records: Vec<Value> = values.iter().map(|value| json!({ "value": value })).collect();
        match (exists, records.is_empty()) {
            (false, true) => Ok(()),
            (true, true) => self.project.act(Method::DELETE, &one, None),
            (false, false) => {
                let set = json!({ "name": name, "type": kind, "ttl": ttl, "records": records });
                self.project.act(Method::POST, &sets, Some(&set))
            }
            (true, false) => {
                let change = |action: &str, set: &Value| {
                    self.project.act(Method::POST, &format!("{one}/actions/{action}"), Some(set))
                };
                change("set_records", &json!({ "records": records }))?;
                ttl.map_or(Ok(()), |ttl| change("change_ttl", &json!({ "ttl": ttl })))
            }
        }
    }
}

impl Service for Hetzner {
    fn read(&mut self) -> Result<Records, Failure> {
        let (mut records, mut kinds) = (Records::default(), BTreeSet::new());
        for label in [self.label("A"), self.label("TXT")] {
            let path = format!("/zones/{}/rrsets?name={label}&per_page=50", self.dns.zone);
            let answer = self.project.get(&path)?;
            let sets = answer.get("rrsets").and_then(Value::as_array).cloned().unwrap_or_default();
            for set in &sets {
                let values = set.get("records").and_then(Value::as_array).into_iter().flatten();
                let values = values.filter_map(|record| record.get("value")?.as_str());
                match set.get("type").and_then(Value::as_str).unwrap_or_default() {
                    "CNAME" => {
                        return Err(super::cname_error(&self.host, values.collect::<String>().as_str()));
                    }
                    kind @ ("A" | "AAAA") => {
                        records.addresses.extend(values.filter_map(|value| value.parse::<IpAddr>().ok()));
                        // A record set without a TTL inherits the zone's.
                        records.ttl_s = records.ttl_s.max(super::ttl_s(set).unwrap_or(ZONE_TTL_S));
                        kinds.insert(if kind == "A" { "A" } else { "AAAA" });
                    }
                    "TXT" if label.starts_with(MARK_LABEL) => {
                        records.marks.extend(values.map(|value| value.trim_matches('"').to_owned()));
                        kinds.insert("TXT");
                    }
                    _ => {}
                }
            }
        }
        self.kinds = kinds;
        Ok(records)
    }

    fn change_text(&mut self, change: TextChange, value: &str) -> Result<(), Failure> {
        let [name, _] = super::labels(&self.dns, &self.host, "@");
        let (sets, value) = (format!("/zones/{}/rrsets", self.dns.zone), format!("\"{value}\""));
        let found = self.project.get(&format!("{sets}?name={name}&per_page=50"))?;
        let records = || items(&found, "/rrsets").flat_map(|set| items(set, "/records"));
        let exists = records().any(|record| text(record, "/value") == Some(&value));
        let ours = json!([{ "value": value }]);
        // These actions create a missing set and delete an empty one. An existing set refuses another TTL.
        let (action, body) = match (change, exists) {
            (TextChange::Add, false) if records().next().is_none() => {
                ("add_records", json!({ "records": ours, "ttl": self.dns.ttl_s }))
            }
            (TextChange::Add, false) => ("add_records", json!({ "records": ours })),
            (TextChange::Delete, true) => ("remove_records", json!({ "records": ours })),
            (TextChange::Add, true) | (TextChange::Delete, false) => return Ok(()),
        };
        self.project.act(Method::POST, &format!("{sets}/{name}/TXT/actions/{action}"), Some(&body))
    }

    fn replace(&mut self, found: &Records, next: &Records) -> Result<(), Failure> {
        let of = |records: &Records, is_v4: bool| {
            let addresses = records.addresses.iter().filter(|address| address.is_ipv4() == is_v4);
            addresses.map(ToString::to_string).collect::<Vec<_>>()
        };
        let ttl = (found.ttl_s != next.ttl_s).then_some(next.ttl_s);
        let ttl_of = |kind| if self.kinds.contains(kind) { ttl } else { Some(next.ttl_s) };
        // Each action takes seconds.
        for (kind, is_v4) in [("A", true), ("AAAA", false)] {
            if of(found, is_v4) != of(next, is_v4) || ttl.is_some() {
                self.put(kind, of(next, is_v4), ttl_of(kind))?;
            }
        }
        let marks = next.marks.iter().map(|mark| format!("\"{mark}\"")).collect();
        self.put("TXT", marks, (!self.kinds.contains("TXT")).then_some(next.ttl_s))
    }

    fn may_change(&mut self) -> Result<(), Failure> {
        // These records do not exist, and Hetzner checks the permission first.
        let absent = format!("/zones/{}/rrsets/{MARK_LABEL}.check/TXT", self.dns.zone);
        self.project.may(Method::DELETE, &absent, None)
    }
}
