//! All nodes apply the same command at each index and reach the same state (Raft, Figure 3: State Machine
//! Safety), also after restarts and snapshots.

use std::collections::BTreeMap;
use stead_proto::id::NodeId;
use stead_proto::state::State;
use stead_sim::mesh::trace::Trace;

/// The command and resulting state at each index.
#[derive(Debug, Default)]
pub(super) struct OneHistory(BTreeMap<u64, Entry>);

#[derive(Debug)]
struct Entry {
    by: NodeId,
    command: Trace,
    digest: [u8; 32],
}

impl OneHistory {
    pub(super) fn applied(
        &mut self,
        node: NodeId,
        index: u64,
        command: &[u8],
        state: &State,
    ) -> Result<(), String> {
        let (command, digest) = (hash(command), state.digest);
        let first = self.0.entry(index).or_insert(Entry { by: node, command, digest });
        if first.command != command {
            return Err(format!("{node} and {} applied different commands as entry {index}", first.by));
        }
        if first.digest != digest {
            return Err(format!("{node} and {} have different states after entry {index}", first.by));
        }
        Ok(())
    }

    pub(super) fn is_new(&self, index: u64) -> bool {
        !self.0.contains_key(&index)
    }

    /// Whether this is the command that was applied there.
    pub(super) fn holds(&self, index: u64, command: &[u8]) -> bool {
        self.0.get(&index).is_some_and(|entry| entry.command == hash(command))
    }

    pub(super) fn entries(&self) -> u64 {
        u64::try_from(self.0.len()).unwrap_or(u64::MAX)
    }
}

fn hash(bytes: &[u8]) -> Trace {
    let mut trace = Trace::default();
    trace.bytes(bytes);
    trace
}
