//! Shared directories and SQLite databases in virtual time: the real decisions of `stead_proto::features::files`, on a model of the agent.
//!
//! Visitors write, the site moves, links and agents fail, and an operator makes mistakes. A run fails if a content disappears
//! without a kept copy, if a mistake reaches another server unasked, or if the servers differ once the faults end.
#![allow(clippy::indexing_slicing, reason = "servers are indexed by numbers that exist")]

pub mod directory;
pub mod sqlite;

/// A bug in the agent, which a search must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    /// Every change is passed on.
    NoBrake,
    /// What loses a conflict is overwritten.
    NothingSetAside,
    /// Neither trash nor history is kept.
    NoHistory,
    /// The last snapshot of the old holder replaces the first writes of the new one.
    OldHolderWins,
}

fn node(at: usize) -> stead_proto::id::NodeId {
    stead_proto::id::NodeId(at.try_into().expect("there are few servers"))
}

fn count(items: usize) -> u64 {
    items.try_into().expect("a length fits")
}
