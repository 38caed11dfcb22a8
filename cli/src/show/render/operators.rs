//! `stead operator list`.

use super::paint::Paint;
use super::table::Table;
use crate::json::Operators;
use crate::words::date;

/// All operators.
pub(crate) fn operators(all: &Operators, paint: Paint) -> String {
    let mut table = Table::new(["operator", "role", "last change", "key"]);
    for one in &all.operators {
        let name = if one.you { format!("{} (you)", one.name) } else { one.name.clone() };
        let last = one.ordered_unix_ms.map_or_else(|| "never".into(), date);
        table.row([name, one.role.into(), last, one.key.clone()]);
    }
    table.render(paint)
}
