//! Sections and values of TOML, as several sections read and write them.

use crate::files::document::Table;
use std::fmt::Write;
use stead_proto::id::Name;

pub(crate) struct Lines(pub(crate) String);

impl Lines {
    pub(crate) fn under(heading: &str) -> Self {
        Self(format!("{heading}\n"))
    }

    pub(crate) fn set(&mut self, key: &str, value: impl std::fmt::Display) {
        // Writing to a string cannot fail.
        let _ = writeln!(self.0, "{key} = {value}");
    }

    /// Sets the keys that have a text.
    pub(crate) fn set_texts<const N: usize>(&mut self, all: [(&str, Option<&String>); N]) {
        for (key, text) in all {
            text.iter().for_each(|text| self.set(key, quoted(text)));
        }
    }
}

pub(crate) fn account(service: &str, token_file: &str, more: &[(&str, Option<&String>)]) -> String {
    let more: String =
        more.iter().filter_map(|(key, value)| Some(format!(", {key} = {}", quoted((*value)?)))).collect();
    format!("{{ service = {}, token_file = {}{more} }}", quoted(service), quoted(token_file))
}

pub(crate) fn names<'n>(names: impl Iterator<Item = &'n Name>) -> String {
    list(&names.map(ToString::to_string).collect::<Vec<_>>())
}

pub(crate) fn list(texts: &[String]) -> String {
    let quoted: Vec<String> = texts.iter().map(|text| quoted(text)).collect();
    format!("[{}]", quoted.join(", "))
}

pub(crate) fn quoted(text: &str) -> String {
    toml::Value::from(text).to_string()
}

/// Quotes a name that contains dots, which TOML would read as nested keys.
pub(crate) fn key(name: &Name) -> String {
    if name.as_str().contains('.') { quoted(name.as_str()) } else { name.to_string() }
}

pub(crate) fn text(table: &Table<'_>, key: &'static str) -> Option<String> {
    table.get(key).and_then(|value| value.text()).map(Into::into)
}
