//! Incidents do not flap. Two conflicting rules could reopen one endlessly, which would fill the log and page
//! the operator.

use std::collections::{BTreeMap, VecDeque};
use stead_proto::codec;
use stead_proto::command::Command;
use stead_proto::incident::IncidentKind;
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX;
use stead_proto::state::State;

/// The most automatic incidents per subject within [`WITHIN_MS`]. Faults alone cause fewer.
const MOST: usize = 10;
const WITHIN_MS: u64 = 10_000;

/// The start times of the latest incidents, by subject.
#[derive(Debug, Default)]
pub struct CalmIncidents {
    began_ms: BTreeMap<IncidentKind, VecDeque<u64>>,
    applied: u64,
}

impl CalmIncidents {
    /// A node applied `command`, and came to this state.
    pub fn applied(&mut self, now_ms: u64, command: &[u8], state: &State) -> Result<(), String> {
        let is_new = state.applied > self.applied;
        self.applied = self.applied.max(state.applied);
        if !is_new || !matches!(codec::decode(command, COMMAND_FRAME_BYTES_MAX), Ok(Command::Note { .. })) {
            return Ok(());
        }
        let Some(incident) = state.incidents.get(state.applied) else { return Ok(()) };
        let began = self.began_ms.entry(incident.matter.clone()).or_default();
        began.push_back(now_ms);
        if began.len() <= MOST {
            return Ok(());
        }
        match began.pop_front() {
            Some(first) if now_ms - first < WITHIN_MS => Err(format!(
                "\"{}\" was opened more than {MOST} times in {} ms",
                incident.matter,
                now_ms - first
            )),
            Some(_) | None => Ok(()),
        }
    }
}
