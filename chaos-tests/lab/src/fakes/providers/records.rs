//! A zone with numbered records, changed one per request.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::Call;

/// The records by number.
#[derive(Clone, Debug, Default)]
pub struct Numbered {
    records: BTreeMap<u64, Value>,
    last: u64,
}

impl Numbered {
    pub fn add(&mut self, kind: &str, name: &str, data: &str, ttl: u32) {
        self.put(&json!({ "type": kind, "name": name, "data": data, "ttl": ttl }));
    }

    /// The contents of the records with this type and name.
    #[must_use]
    pub fn at(&self, kind: &str, name: &str) -> Vec<String> {
        let is_wanted = |record: &&Value| record["type"] == kind && record["name"] == name;
        let data = |record: &Value| record["data"].as_str().unwrap_or_default().to_owned();
        self.records.values().filter(is_wanted).map(data).collect()
    }

    pub(super) fn all(&self) -> impl Iterator<Item = (u64, &Value)> {
        self.records.iter().map(|(number, record)| (*number, record))
    }

    pub(super) fn retain(&mut self, stays: impl Fn(&Value) -> bool) {
        self.records.retain(|_, record| stays(record));
    }

    pub(super) fn put(&mut self, record: &Value) -> u64 {
        self.last += 1;
        self.records.insert(self.last, record.clone());
        self.last
    }

    /// Updates or deletes a record. Returns the new record, null after a deletion, or `None` if it does not
    /// exist.
    pub(super) fn change(&mut self, call: &Call, number: &str) -> Option<Value> {
        let number = number.parse().ok()?;
        if call.method == "DELETE" {
            return self.records.remove(&number).map(|_| Value::Null);
        }
        let record = self.records.get_mut(&number)?;
        for (key, value) in call.body.as_object()? {
            record[key] = value.clone();
        }
        Some(record.clone())
    }
}
