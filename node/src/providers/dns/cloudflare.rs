//! Cloudflare. The token needs "Zone: Read" and "DNS: Edit" for the zone.
//!
//! All changes go into one atomic batch, which deletes the old mark by its record ID. If another node has
//! replaced the mark, that ID is gone and nothing changes.

use serde_json::{Value, json};
use stead_proto::dns::{Dns, MARK_LABEL, Records};
use ureq::http::Method;

use super::entries::{Changes, Entries, Found, kind};
use super::{Service, TextChange};
use crate::api::{Answer, Api, Failure, text};

pub(crate) const URL: &str = "https://api.cloudflare.com/client/v4";
/// The error codes for "record does not exist" and, twice, for "record already exists".
const CHANGED: [u64; 3] = [81_044, 81_057, 81_058];

#[derive(Debug)]
pub(super) struct Cloudflare {
    api: Api,
    dns: Dns,
    host: String,
    zone: Option<String>,
    entries: Entries,
    is_proxied: bool,
}

impl Cloudflare {
    pub(super) fn open(dns: &Dns, host: &str) -> Result<Self, Failure> {
        let api = Api::open("Cloudflare", URL, dns.server.as_deref(), &dns.token_file)?;
        Ok(Self {
            api,
            dns: dns.clone(),
            host: host.to_ascii_lowercase(),
            zone: None,
            entries: Entries::default(),
            is_proxied: false,
        })
    }

    /// The zone's ID.
    fn zone(&mut self) -> Result<String, Failure> {
        if let Some(zone) = &self.zone {
            return Ok(zone.clone());
        }
        let answer = self.checked(self.api.get(&format!("/zones?name={}", self.dns.zone))?)?;
        let id = answer.pointer("/0/id").and_then(Value::as_str).ok_or_else(|| {
            Failure::Refused(format!(
                "the token in {} has no access to the zone {} at Cloudflare: check its account and zone",
                self.dns.token_file, self.dns.zone
            ))
        })?;
        self.zone = Some(id.into());
        Ok(id.into())
    }

    /// The `result` of a successful call.
    fn checked(&self, answer: Answer) -> Result<Value, Failure> {
        if answer.status.is_success() && answer.body.get("success") == Some(&Value::Bool(true)) {
            return Ok(answer.body.get("result").cloned().unwrap_or_default());
        }
        let code = answer.body.pointer("/errors/0/code").and_then(Value::as_u64);
        match code {
            Some(code) if CHANGED.contains(&code) => Err(Failure::Changed),
            _ => Err(Failure::Refused(self.api.describe(&answer))),
        }
    }

    fn entries_at(&self, zone: &str, name: &str) -> Result<Vec<Value>, Failure> {
        let answer = self.api.get(&format!("/zones/{zone}/dns_records?name={name}&per_page=100"))?;
        Ok(self.checked(answer)?.as_array().cloned().unwrap_or_default())
    }

    fn batch(&self, next: &Records) -> Value {
        // Proxied records need TTL 1, which means "automatic".
        let ttl = if self.is_proxied { 1 } else { next.ttl_s };
        let Changes { marks, changed, added, deleted } = self.entries.changes(&next.addresses);
        let deletes = marks.iter().map(String::as_str).chain(deleted).map(|id| json!({ "id": id }));
        let patches = changed
            .iter()
            .map(|(id, address)| json!({ "id": id, "content": address.to_string(), "ttl": ttl }));
        let addresses = added.iter().map(|address| {
            json!({ "type": kind(address), "name": self.host, "content": address.to_string(), "ttl": ttl, "proxied": self.is_proxied })
        });
        let marks = next.marks.iter().map(|mark| {
            let name = format!("{MARK_LABEL}.{}", self.host);
            json!({ "type": "TXT", "name": name, "content": format!("\"{mark}\""), "ttl": next.ttl_s })
        });
        json!({
            "deletes": deletes.collect::<Vec<_>>(),
            "patches": patches.collect::<Vec<_>>(),
            "posts": addresses.chain(marks).collect::<Vec<_>>(),
        })
    }
}

impl Service for Cloudflare {
    fn read(&mut self) -> Result<Records, Failure> {
        let zone = self.zone()?;
        let (mut records, mut entries) = (Records::default(), Entries::default());
        let mut found = self.entries_at(&zone, &self.host)?;
        found.extend(self.entries_at(&zone, &format!("{MARK_LABEL}.{}", self.host))?);
        for entry in &found {
            let text = |key: &str| entry.get(key).and_then(Value::as_str).unwrap_or_default();
            let found = Found {
                id: text("id").into(),
                kind: text("type"),
                at_mark: text("name").starts_with(MARK_LABEL),
                content: text("content"),
                ttl_s: super::ttl_s(entry).filter(|ttl| *ttl != 1).unwrap_or(self.dns.ttl_s),
            };
            entries.take(&mut records, &self.host, found)?;
        }
        self.is_proxied = found.iter().any(|entry| entry.get("proxied") == Some(&Value::Bool(true)));
        self.entries = entries;
        Ok(records)
    }

    fn change_text(&mut self, change: TextChange, value: &str) -> Result<(), Failure> {
        let zone = self.zone()?;
        let entries = self.entries_at(&zone, &self.host)?;
        let is_ours =
            |entry: &&Value| text(entry, "/content").is_some_and(|found| found.trim_matches('"') == value);
        let batch = match (change, entries.iter().find(is_ours)) {
            (TextChange::Add, None) => {
                let content = format!("\"{value}\"");
                json!({ "posts": [{ "type": "TXT", "name": self.host, "content": content, "ttl": self.dns.ttl_s }] })
            }
            (TextChange::Delete, Some(entry)) => json!({ "deletes": [{ "id": entry.get("id") }] }),
            (TextChange::Add, Some(_)) | (TextChange::Delete, None) => return Ok(()),
        };
        let answer =
            self.api.send(Method::POST, &format!("/zones/{zone}/dns_records/batch"), Some(&batch))?;
        self.checked(answer).map(drop)
    }

    fn replace(&mut self, _: &Records, next: &Records) -> Result<(), Failure> {
        let (zone, batch) = (self.zone()?, self.batch(next));
        let answer =
            self.api.send(Method::POST, &format!("/zones/{zone}/dns_records/batch"), Some(&batch))?;
        self.checked(answer).map(drop)
    }

    fn may_change(&mut self) -> Result<(), Failure> {
        // No record has this ID, and Cloudflare checks the permission first.
        let batch = json!({ "deletes": [{ "id": "0".repeat(32) }] });
        let zone = self.zone()?;
        self.api.send(Method::POST, &format!("/zones/{zone}/dns_records/batch"), Some(&batch)).map(drop)
    }

    fn is_proxied(&self) -> bool {
        self.is_proxied
    }
}
