//! Prints a run step by step, for debugging a violation.

use std::collections::BTreeSet;
use std::io::{Write as _, stdout};
use std::sync::{Arc, Mutex, PoisonError};
use stead_proto::codec;
use stead_proto::command::Command;
use stead_proto::id::NodeId;
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX;
use stead_proto::state::State;

/// Selects the part of a run to print; nothing by default. Clones share state.
#[derive(Clone, Debug, Default)]
pub struct StepLog {
    /// In true time.
    span_ms: Option<(u64, u64)>,
    /// The lines of the previous state, for diffs.
    before: Arc<Mutex<Vec<String>>>,
}

impl StepLog {
    #[must_use]
    pub fn of(from_ms: u64, to_ms: u64) -> Self {
        Self { span_ms: Some((from_ms, to_ms)), ..Self::default() }
    }

    #[must_use]
    pub fn is_on(&self, now_ms: u64) -> bool {
        self.span_ms.is_some_and(|(from, to)| (from..=to).contains(&now_ms))
    }

    /// Prints a step if it is in the selected span.
    pub fn log_step(&self, now_ms: u64, what: impl FnOnce() -> String) {
        if self.is_on(now_ms) {
            // The reader may have closed the pipe.
            let _ = writeln!(stdout(), "{:>9}.{:03}  {}", now_ms / 1_000, now_ms % 1_000, what());
        }
    }

    /// Prints an entry on its first application, with the state diff.
    pub fn applied(&self, now_ms: u64, node: NodeId, index: u64, command: &[u8], state: &State) {
        if self.span_ms.is_none() {
            return;
        }
        // Omit the bytes of digests.
        let is_byte = |line: &&str| line.trim().trim_end_matches(',').parse::<u8>().is_ok();
        let after = format!("{state:#?}");
        let after: Vec<String> = after.lines().filter(|line| !is_byte(line)).map(str::to_owned).collect();
        let mut before = self.before.lock().unwrap_or_else(PoisonError::into_inner);
        self.log_step(now_ms, || {
            let command = codec::decode::<Command>(command, COMMAND_FRAME_BYTES_MAX);
            let mut text = format!("entry {index}, first at {node}: {command:?}");
            for (sign, lines, others) in [('-', &*before, &after), ('+', &after, &*before)] {
                let others: BTreeSet<&String> = others.iter().collect();
                for line in lines.iter().filter(|line| !others.contains(line)) {
                    text.push_str(&format!("\n{:>15} {line}", sign));
                }
            }
            text
        });
        *before = after;
    }
}
