//! The notice about runs of cron that fell into a move.

use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::inventory::Inventory;
use crate::state::State;
use crate::text::bounded_text;
use alloc::vec::Vec;

pub(crate) fn current(state: &State, inventory: &Inventory) -> Vec<(IncidentKind, IncidentText)> {
    let mut lines = Vec::new();
    for report in inventory.live_reports() {
        let Some(notice) = report.upkeep.as_ref().and_then(|upkeep| upkeep.skipped_cron.as_ref()) else {
            continue;
        };
        let line =
            IncidentText::DataProblem { node: state.name_of(report.from), problem: bounded_text(notice) };
        lines.extend(state.untold(IncidentKind::CronSkipped, line));
    }
    lines
}
