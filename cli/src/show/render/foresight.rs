//! `stead what-if`: the mesh now and after a loss, side by side.

use super::paint::Paint;
use super::table::Table;
use crate::json::{Prospect, Served, WhatIf};

/// A table, and the same in sentences.
pub(crate) fn what_if(told: &WhatIf, paint: Paint) -> String {
    let mut text = String::new();
    if !told.silent.is_empty() {
        text.push_str(&format!("{} not answer now, and count as lost.\n", does(&told.silent)));
    }
    for added in &told.added {
        text.push_str(&format!("{} stands for an additional healthy {}.\n", added.node, added.role));
    }
    if !text.is_empty() {
        text.push('\n');
    }
    let mut columns = vec![&told.now, &told.then];
    columns.extend(&told.later);
    let cell = |column: usize, of: &dyn Fn(&Prospect) -> String| {
        columns.get(column).map(|prospect| of(prospect)).unwrap_or_default()
    };
    let mut table = Table::new(["", "now", "then", "later"]);
    let mut row = |name: &str, of: &dyn Fn(&Prospect) -> String| {
        table.row([name.to_string(), cell(0, of), cell(1, of), cell(2, of)]);
    };
    row("voters up", &|p| format!("{} of {}", p.present, p.voters));
    row("can change", &|p| yes(p.decides));
    for (place, Served { endpoint, .. }) in told.now.endpoints.iter().enumerate() {
        row(endpoint, &|p| p.endpoints.get(place).map(server).unwrap_or_default());
    }
    row("can isolate", &|p| yes(p.isolates));
    row("may lose next", &|p| p.spare.to_string());
    text.push_str(&table.render(paint));
    text.push('\n');
    for sentence in &told.sentences {
        text.push_str(sentence);
        text.push('\n');
    }
    text
}

fn does(names: &[String]) -> String {
    format!("{} {}", names.join(", "), if names.len() == 1 { "does" } else { "do" })
}

fn yes(so: bool) -> String {
    if so { "yes" } else { "no" }.into()
}

fn server(served: &Served) -> String {
    match (&served.by, served.ready) {
        (None, _) => "none".into(),
        (Some(node), true) => node.clone(),
        (Some(node), false) => format!("{node} (error page)"),
    }
}
