//! Writes a recovery (`stead_proto::recovery`) to the log while consensus is stopped.
//!
//! openraft cannot change the membership without a majority. So the recovery node appends what a leader would
//! have written: the operator command, and two memberships that lead from the old voters to itself. Both
//! satisfy `membership_rules`, so later followers need no special case.
//!
//! **Invariant.** Existing entries are unchanged, and all count as committed afterwards. The commit position
//! is written last, so a crash leaves either the old state or entries that the next start rewrites.

use super::log_store::{
    COMMITTED, ENTRY_BYTES_MAX, RAFT_META_BYTES_MAX, VOTE, index_key, put, read_raft_meta, unreadable,
};
use super::wire::{Ballot, Bytes, EntryId, LogEntry, Members, Payload, SnapshotImage};
use super::{Consensus, ConsensusError};
use crate::storage::{Store, StoreError, Tree};
use std::collections::BTreeSet;
use stead_proto::codec::{self, CodecError};
use stead_proto::limits::{RAFT_FRAME_BYTES_MAX, SNAPSHOT_BYTES_MAX};

/// The recovery to append.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogRecovery {
    /// This node, which is the only voter afterwards.
    pub me: u64,
    /// The last entry of its log, (term, index).
    pub last: (u64, u64),
    /// The term of the new entries.
    pub term: u64,
    /// The nodes to remove.
    pub lost: BTreeSet<u64>,
    /// The encoded recovery command.
    pub command: Vec<u8>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogRecoveryOutcome {
    /// Written by this call.
    Now,
    /// Written at an earlier start.
    Before,
    /// The log has continued differently, so nothing was written.
    Overtaken,
}

/// Whether any entry after `last` is committed, by a recovery or otherwise.
pub fn is_log_recovered(store: &dyn Store, last: (u64, u64)) -> Result<bool, StoreError> {
    let committed: Option<EntryId> = read_raft_meta(store, COMMITTED)?;
    Ok(committed.is_some_and(|id| id.index > last.1))
}

/// Whether any entry follows `last`, including one from an interrupted recovery.
pub fn has_begun(store: &dyn Store, last: (u64, u64)) -> Result<bool, StoreError> {
    let next = index_key(last.1.saturating_add(1));
    let behind = store.range(Tree::Log, &next, &index_key(u64::MAX), RAFT_FRAME_BYTES_MAX)?;
    Ok(!behind.is_empty() || is_log_recovered(store, last)?)
}

/// Appends the entries that make this node the only voter. Idempotent.
///
/// # Errors
/// [`StoreError`]; the commit position is then unchanged.
pub fn regroup(store: &dyn Store, how: &LogRecovery) -> Result<LogRecoveryOutcome, StoreError> {
    if is_log_recovered(store, how.last)? {
        return Ok(LogRecoveryOutcome::Before);
    }
    let found = survey(store, how)?;
    if found.last != Some(how.last) || found.is_overtaken {
        return Ok(LogRecoveryOutcome::Overtaken);
    }
    let mut ops = Vec::new();
    let mut last = EntryId { term: how.term, node: how.me, index: how.last.1 };
    let only: BTreeSet<u64> = [how.me].into();
    let mut payloads = vec![Payload::Command(Bytes(how.command.clone()))];
    let old = found.members.voters.last().cloned().unwrap_or_default();
    let mut nodes: BTreeSet<u64> = found.members.nodes.union(&only).copied().collect();
    if old != only {
        payloads.push(Payload::Members(Members { voters: vec![old, only.clone()], nodes: nodes.clone() }));
    }
    nodes.retain(|node| !how.lost.contains(node));
    payloads.push(Payload::Members(Members { voters: vec![only], nodes }));
    for payload in payloads {
        last.index += 1;
        let entry = LogEntry { id: last, payload };
        ops.push(put(Tree::Log, index_key(last.index), &entry, ENTRY_BYTES_MAX).map_err(too_long)?);
    }
    let vote = Ballot { term: how.term, node: how.me, committed: false };
    if read_raft_meta::<Ballot>(store, VOTE)?.is_none_or(|before| before < vote) {
        ops.push(put(Tree::Raft, VOTE.to_vec(), &vote, RAFT_META_BYTES_MAX).map_err(too_long)?);
    }
    store.write(&ops)?;
    store.sync()?;
    store.write(&[put(Tree::Raft, COMMITTED.to_vec(), &last, RAFT_META_BYTES_MAX).map_err(too_long)?])?;
    store.sync()?;
    Ok(LogRecoveryOutcome::Now)
}

/// A summary of the log, ignoring entries from an interrupted attempt at the same recovery.
struct Survey {
    last: Option<(u64, u64)>,
    members: Members,
    is_overtaken: bool,
}

fn survey(store: &dyn Store, how: &LogRecovery) -> Result<Survey, StoreError> {
    let mut found = Survey {
        last: None,
        members: Members { voters: Vec::new(), nodes: BTreeSet::new() },
        is_overtaken: false,
    };
    if let Some((name, bytes)) = store.snapshot()? {
        let image: SnapshotImage = codec::decode(&bytes, SNAPSHOT_BYTES_MAX)
            .map_err(|error| StoreError::unreadable(&name, &error))?;
        (found.last, found.members) = (image.last.map(EntryId::position), image.members);
    }
    let mut from = 0;
    loop {
        let records = store.range(Tree::Log, &index_key(from), &index_key(u64::MAX), RAFT_FRAME_BYTES_MAX)?;
        if records.is_empty() {
            return Ok(found);
        }
        for (key, value) in records {
            let entry: LogEntry =
                codec::decode(&value, ENTRY_BYTES_MAX).map_err(|error| unreadable(&key, error))?;
            from = entry.id.index.saturating_add(1);
            if entry.id.index > how.last.1 {
                found.is_overtaken |= (entry.id.term, entry.id.node) != (how.term, how.me);
                continue;
            }
            found.last = found.last.max(Some(entry.id.position()));
            if let Payload::Members(members) = entry.payload {
                found.members = members;
            }
        }
    }
}

fn too_long(error: CodecError) -> StoreError {
    StoreError::Lost { file: "log".into(), why: format!("cannot write the recovery: {error}") }
}

impl Consensus {
    /// The commands after entry `index`, committed or not.
    pub fn commands_after(&self, index: u64) -> Result<Vec<(u64, Vec<u8>)>, ConsensusError> {
        let (mut from, mut commands) = (index.saturating_add(1), Vec::new());
        loop {
            let entries = self.source.log.entries(from, u64::MAX, RAFT_FRAME_BYTES_MAX)?;
            let Some(last) = entries.last() else { return Ok(commands) };
            from = last.id.index.saturating_add(1);
            commands.extend(entries.into_iter().filter_map(|entry| match entry.payload {
                Payload::Command(bytes) => Some((entry.id.index, bytes.0)),
                Payload::Blank | Payload::Members(_) => None,
            }));
        }
    }
}
