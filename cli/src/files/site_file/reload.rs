//! Reads and writes `reload`, which certificates and configuration files have.

use super::toml_text::{list, quoted};
use crate::files::document::Table;
use stead_proto::site::Reload;

pub(crate) fn read(table: &Table<'_>) -> Option<Reload> {
    let reload = match (table.get("unit"), table.get("command")) {
        (Some(unit), None) => unit.text().map(|unit| Reload::Unit(unit.into())),
        (None, Some(command)) => command.texts("[\"/usr/local/bin/reload\"]").map(Reload::Command),
        (Some(_), Some(_)) | (None, None) => {
            table.complain(
                "",
                "needs exactly one of `unit` and `command`; write for example { unit = \"nginx.service\" }",
            );
            None
        }
    };
    table.finish();
    reload
}

pub(crate) fn write(reload: &Reload) -> String {
    match reload {
        Reload::Unit(unit) => format!("{{ unit = {} }}", quoted(unit)),
        Reload::Command(command) => format!("{{ command = {} }}", list(command)),
    }
}
