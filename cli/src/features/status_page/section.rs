//! Reads and writes `[status]`.

use crate::files::document::Table;
use crate::files::site_file::holding::STATUS_PORT_DEFAULT;
use crate::files::site_file::toml_text::{Lines, list, text};
use stead_proto::features::status_page::spec::StatusPageSpec;

pub(crate) fn read(table: &Table<'_>) -> StatusPageSpec {
    let spec = StatusPageSpec {
        port: table.get("port").and_then(|value| value.number(1..=u16::MAX)).unwrap_or(STATUS_PORT_DEFAULT),
        title: text(table, "title").unwrap_or_else(|| "Status".into()),
        message: text(table, "message").unwrap_or_default(),
        publish: table
            .get("publish")
            .and_then(|value| value.texts("[\"/usr/local/bin/upload\"]"))
            .unwrap_or_default(),
    };
    table.finish();
    spec
}

pub(crate) fn write(spec: &StatusPageSpec) -> String {
    let mut lines = Lines::under("[status]");
    lines.set("port", spec.port);
    lines.set_texts([("title", Some(&spec.title)), ("message", Some(&spec.message))]);
    lines.set("publish", list(&spec.publish));
    lines.0
}
