//! What `stead recover` prints.

use serde::Serialize;

/// `recovery`: who goes on without most of the voters, and what that costs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Recovery {
    /// Who goes on: its log is the one that counts.
    pub heir: String,
    /// Those who answer, the heir among them.
    pub survivors: Vec<Survivor>,
    /// Those who do not, and are given up.
    pub lost: Vec<LostNode>,
    /// How many log entries count from now on although nobody here knows whether they were committed.
    pub kept_unconfirmed: usize,
    /// What cannot be excluded, a sentence each.
    pub risks: Vec<String>,
    /// Whether it is done: `false` if it was only looked at.
    pub done: bool,
    /// Whether every endpoint is served again; `null` if nothing was done.
    pub served: Option<bool>,
}

/// One who answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Survivor {
    /// Which node.
    pub node: String,
    /// The last entry of its log, and of which term it is.
    pub last_index: u64,
    /// The term of that entry.
    pub last_term: u64,
    /// The last command that it knows to be committed.
    pub committed: u64,
    /// The digest of its state after all that it holds, 64 hexadecimal digits.
    pub digest: String,
    /// How long ago it last heard from enough voters to decide anything; `null` if it did not since its start.
    pub quorum_ms_ago: Option<u64>,
    /// How many of its entries the heir has not: they are dropped.
    pub dropped: usize,
}

/// One who does not.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LostNode {
    /// Which node.
    pub node: String,
    /// Its role in the roster.
    pub role: &'static str,
    /// Where it was, so that it can be switched off for good.
    pub addresses: Vec<String>,
    /// How long ago a survivor heard from it; `null` if none did since its start.
    pub heard_ms_ago: Option<u64>,
    /// The last log entry that it told of; `null` if nobody remembers.
    pub last_index: Option<u64>,
}
