//! Fencing: stopping an isolated server through a provider's API or a command of the operator.

pub(crate) mod attempts;
pub(crate) mod planner;
pub mod spec;
mod state;

use crate::id::{Name, NodeId};
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::IpAddr;
use serde::{Deserialize, Serialize};
use spec::FenceStep;

/// The progress of fencing one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fencing {
    /// Counted from 1.
    pub attempt: u32,
    /// The log index of this attempt, higher than that of every earlier one.
    pub epoch: u64,
    /// The node that carries it out.
    pub by: NodeId,
    /// The start of the attempt, by the median clock of the nodes that signed for it.
    pub since_unix_ms: u64,
    /// The result that `by` signed; `None` while the attempt runs.
    pub outcome: Option<Fenced>,
}

/// The result of one attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fenced {
    /// The fenced node.
    pub node: NodeId,
    pub epoch: u64,
    /// The error; `None` on success.
    pub failed: Option<String>,
}

/// One attempt to carry out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FenceOrder {
    /// The node to fence.
    pub node: NodeId,
    pub epoch: u64,
    /// The command and all its arguments; empty if there is none.
    pub command: Vec<String>,
    /// Requests to providers and DNS services.
    pub steps: Vec<FenceStep>,
    /// The name of the node.
    pub name: Name,
    /// Addresses that identify only this server at its provider.
    pub addresses: BTreeSet<IpAddr>,
    /// Whether the site has put tokens on it, so that a revocation must find them.
    pub has_tokens: bool,
}
