//! The table of databases.

use super::json::{Database, stage_word};
use crate::render::{Paint, Table};

pub(crate) fn table(databases: &[Database], paint: Paint) -> String {
    let mut table = Table::new(["database", "state", "port", "node", "part", "could take over"]);
    for database in databases {
        for one in &database.servers {
            let part = one
                .copied_percent
                .map_or(stage_word(one.state).into(), |percent| format!("copying, {percent} %"));
            let is_primary = database.primary.as_ref() == Some(&one.node);
            let could = if is_primary {
                ""
            } else if one.synchronous {
                "yes"
            } else {
                "no"
            };
            let port = database.port.to_string();
            table.row([
                database.name.clone(),
                database.state.to_string(),
                port,
                one.node.clone(),
                part,
                could.into(),
            ]);
        }
    }
    table.render(paint)
}
