//! `DigitalOcean` and Vultr, whose similar APIs change one record per call.
//!
//! Neither has conditional or batch updates. So a writer first deletes the mark that it read, which only one
//! of two writers can do: a former holder that starts late changes nothing. If it has already started, the
//! holder's next check corrects the records.

use serde_json::{Value, json};
use stead_proto::dns::{Dns, Records};
use ureq::http::{Method, StatusCode};

use super::entries::{Changes, Entries, Found, kind};
use super::{Failure, Service, TextChange};
use crate::api::{Answer, Api};

const PAGES_MAX: u32 = 20;
/// The default TTL at both providers.
const DEFAULT_TTL_S: u32 = 1_800;

/// The details in which the two APIs differ.
#[derive(Debug)]
pub(super) struct Dialect {
    pub(super) name: &'static str,
    pub(super) url: &'static str,
    /// The path prefix of zones.
    pub(super) zones: &'static str,
    /// The key of the list of records.
    pub(super) list: &'static str,
    /// The name of the zone itself among its records.
    pub(super) apex: &'static str,
    /// Whether TXT values are quoted.
    pub(super) quotes: bool,
    /// The query for the page after this one.
    pub(super) next: fn(&Value) -> Option<String>,
}

/// `DigitalOcean`. The token needs `domain:read`, `domain:create`, `domain:update` and `domain:delete`, and can change every zone of the team.
pub(super) const DIGITALOCEAN: Dialect = Dialect {
    name: "DigitalOcean",
    url: "https://api.digitalocean.com",
    zones: "/v2/domains",
    list: "domain_records",
    apex: "@",
    quotes: false,
    next: |page| Some(page.pointer("/links/pages/next")?.as_str()?.split_once('?')?.1.into()),
};

/// Vultr. The key can do everything with the account; it works only from addresses that the account allows.
pub(super) const VULTR: Dialect = Dialect {
    name: "Vultr",
    url: crate::vultr::URL,
    zones: "/domains",
    list: "records",
    apex: "",
    quotes: true,
    next: crate::vultr::next_page,
};

#[derive(Debug)]
pub(super) struct PerRecordApi {
    dialect: &'static Dialect,
    api: Api,
    dns: Dns,
    host: String,
    entries: Entries,
}

impl PerRecordApi {
    pub(super) fn open(dialect: &'static Dialect, dns: &Dns, host: &str) -> Result<Self, Failure> {
        let api = Api::open(dialect.name, dialect.url, dns.server.as_deref(), &dns.token_file)?;
        let host = host.to_ascii_lowercase();
        Ok(Self { dialect, api, dns: dns.clone(), host, entries: Entries::default() })
    }

    fn records(&self) -> String {
        format!("{}/{}/records", self.dialect.zones, self.dns.zone)
    }

    fn labels(&self) -> [String; 2] {
        super::labels(&self.dns, &self.host, self.dialect.apex)
    }

    fn page(&self, query: &str) -> Result<Value, Failure> {
        let answer = self.api.get(&format!("{}?{query}", self.records()))?;
        match answer.status {
            status if status.is_success() => Ok(answer.body),
            StatusCode::NOT_FOUND => Err(Failure::Refused(format!(
                "{}: does the token in {} belong to the account that has the zone {}?",
                self.api.describe(&answer),
                self.dns.token_file,
                self.dns.zone
            ))),
            _ => Err(Failure::Refused(self.api.describe(&answer))),
        }
    }

    fn id_of_text(&self, name: &str, value: &str) -> Result<Option<String>, Failure> {
        let is_it = |record: &&Value| {
            let text = |key: &str| record.get(key).and_then(Value::as_str).unwrap_or_default();
            text("type") == "TXT"
                && text("name").eq_ignore_ascii_case(name)
                && text("data").trim_matches('"') == value
        };
        let records = self.list()?;
        match records.iter().find(is_it).and_then(|record| record.get("id")) {
            Some(id) => Ok(Some(id.to_string().trim_matches('"').into())),
            // Another server's deletion can move a record to a page that was already read.
            None if self.list()? != records => Err(Failure::Changed),
            None => Ok(None),
        }
    }

    /// All records of the zone.
    fn list(&self) -> Result<Vec<Value>, Failure> {
        let (mut records, mut query) = (Vec::new(), "per_page=200".to_owned());
        for _ in 0..PAGES_MAX {
            let page = self.page(&query)?;
            records
                .extend(page.get(self.dialect.list).and_then(Value::as_array).into_iter().flatten().cloned());
            let Some(next) = (self.dialect.next)(&page) else { break };
            query = next;
        }
        Ok(records)
    }

    /// Updates or deletes an existing record.
    fn change(&self, method: Method, id: &str, body: Option<&Value>) -> Result<(), Failure> {
        self.done(self.api.send(method, &format!("{}/{id}", self.records()), body)?)
    }

    fn add(&self, kind: &str, name: &str, data: &str, ttl_s: u32) -> Result<(), Failure> {
        let record = json!({ "type": kind, "name": name, "data": data, "ttl": ttl_s });
        self.done(self.api.send(Method::POST, &self.records(), Some(&record))?)
    }

    fn done(&self, answer: Answer) -> Result<(), Failure> {
        match answer.status {
            status if status.is_success() => Ok(()),
            StatusCode::NOT_FOUND => Err(Failure::Changed),
            _ => Err(Failure::Refused(self.api.describe(&answer))),
        }
    }
}

impl Service for PerRecordApi {
    fn read(&mut self) -> Result<Records, Failure> {
        let (mut records, mut entries) = (Records::default(), Entries::default());
        let [name, mark] = self.labels();
        for record in &self.list()? {
            let text = |key: &str| record.get(key).and_then(Value::as_str).unwrap_or_default();
            let at_mark = text("name").eq_ignore_ascii_case(&mark);
            if !at_mark && !text("name").eq_ignore_ascii_case(&name) {
                continue;
            }
            // The ID is a number at one provider and a string at the other.
            let id = record.get("id").map(ToString::to_string).unwrap_or_default();
            let found = Found {
                id: id.trim_matches('"').into(),
                kind: text("type"),
                at_mark,
                content: text("data"),
                ttl_s: super::ttl_s(record).unwrap_or(DEFAULT_TTL_S),
            };
            entries.take(&mut records, &self.host, found)?;
        }
        self.entries = entries;
        Ok(records)
    }

    fn change_text(&mut self, change: TextChange, value: &str) -> Result<(), Failure> {
        let [name, _] = self.labels();
        match (change, self.id_of_text(&name, value)?) {
            (TextChange::Add, None) => {
                let data = if self.dialect.quotes { format!("\"{value}\"") } else { value.into() };
                self.add("TXT", &name, &data, self.dns.ttl_s)
            }
            (TextChange::Delete, Some(id)) => self.change(Method::DELETE, &id, None),
            (TextChange::Add, Some(_)) | (TextChange::Delete, None) => Ok(()),
        }
    }

    fn replace(&mut self, _: &Records, next: &Records) -> Result<(), Failure> {
        let ([name, mark], ttl_s) = (self.labels(), next.ttl_s);
        let Changes { marks, changed, added, deleted } = self.entries.changes(&next.addresses);
        for id in marks {
            self.change(Method::DELETE, id, None)?;
        }
        for (id, address) in changed {
            let record = json!({ "type": kind(&address), "data": address.to_string(), "ttl": ttl_s });
            self.change(Method::PATCH, id, Some(&record))?;
        }
        for address in added {
            self.add(kind(&address), &name, &address.to_string(), ttl_s)?;
        }
        for id in deleted {
            self.change(Method::DELETE, id, None)?;
        }
        next.marks.iter().try_for_each(|text| {
            let text = if self.dialect.quotes { format!("\"{text}\"") } else { text.clone() };
            self.add("TXT", &mark, &text, ttl_s)
        })
    }

    fn may_change(&mut self) -> Result<(), Failure> {
        // No record has this ID, and the permission is checked first.
        self.api.send(Method::DELETE, &format!("{}/0", self.records()), None).map(drop)
    }
}
