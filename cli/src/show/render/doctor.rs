//! `stead doctor`: what to do, then each node's parts with their rungs and what is wrong.

use super::mesh::advice;
use super::paint::{Paint, tone};
use crate::json::{Checkup, Doctor, Part};
use std::fmt::Write;

/// `stead doctor`.
pub(crate) fn doctor(doctor: &Doctor, paint: Paint) -> String {
    let parts = || doctor.nodes.iter().flat_map(|node| &node.parts);
    let widest = |of: fn(&Part) -> &str| parts().map(|part| of(part).chars().count()).max().unwrap_or(0);
    let widths = (widest(|part| &part.part), widest(|part| &part.rung));
    let todo = if doctor.todo.is_empty() {
        "Nothing to do.\n".into()
    } else {
        format!("To do, the most urgent first:\n{}", advice(&doctor.todo).trim_start_matches('\n'))
    };
    let nodes = doctor.nodes.iter().map(|node| checkup(node, widths, paint));
    std::iter::once(todo).chain(nodes).collect::<Vec<_>>().join("\n")
}

fn checkup(node: &Checkup, (part_width, rung_width): (usize, usize), paint: Paint) -> String {
    let mut text = format!("{} ({})\n", node.node, paint.word(tone(node.opinion), node.opinion));
    for part in &node.parts {
        let word = stands(part);
        let word = paint.word(tone(word), word);
        let _ = writeln!(text, "  {:part_width$}  {:rung_width$}  {word}", part.part, part.rung);
        if let Some(cost) = &part.cost {
            let _ = writeln!(text, "    limits: {cost}");
        }
    }
    for what in &node.wrong {
        let _ = writeln!(text, "  It {what}.");
    }
    text
}

fn stands(part: &Part) -> &'static str {
    match (part.best, part.rung.as_str()) {
        (true, _) => "best",
        (false, "none") => "missing",
        (false, _) => "lower",
    }
}
