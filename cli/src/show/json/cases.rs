//! Accusations and isolations as JSON.

use super::Sanction;
use serde::Serialize;

/// `cases`: the accused and the isolated nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Cases {
    /// The number of accusers needed to isolate a node.
    pub needed: usize,
    /// Whether nodes may isolate a peer without an operator.
    pub without_operator: bool,
    /// Open cases, by node.
    pub open: Vec<Accused>,
    /// The isolated nodes.
    pub isolated: Vec<IsolatedNode>,
}

/// An open case, merged from all nodes that answered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Accused {
    /// The accused node.
    pub node: String,
    /// For how long it has been open.
    pub open_ms: u64,
    /// Whether it is demoted: for now it may neither lead nor serve.
    pub demoted: bool,
    /// The accusations.
    pub testimonies: Vec<Accusation>,
}

/// A signed accusation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Accusation {
    /// The accuser.
    pub by: String,
    pub sanction: Sanction,
    /// The evidence, in sentences.
    pub evidence: Vec<String>,
    /// The same, in the fixed wording of release 0.1.0.
    pub grounds: Vec<String>,
    /// When it was signed, by the accuser's clock.
    pub unix_ms: u64,
}

/// An isolation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct IsolatedNode {
    /// The isolated node.
    pub node: String,
    /// The accusers, or the operator who isolated it.
    pub by: Vec<String>,
    /// The operator's reason; `null` if peers isolated it.
    pub reason: Option<String>,
    /// The accusations; empty if an operator isolated it.
    pub testimonies: Vec<Accusation>,
    /// When it was recorded.
    pub unix_ms: u64,
    /// The progress of fencing; `null` if none was requested.
    pub fence: Option<Fence>,
    /// The number of its incident.
    pub incident: u64,
}

/// The progress of fencing a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Fence {
    /// The node that runs the fence command.
    pub by: String,
    /// The number of this attempt.
    pub attempt: u32,
    /// The epoch that the command was given.
    pub epoch: u64,
    /// `running`, `done` or `failed`.
    pub state: &'static str,
    /// Why it failed.
    pub why: Option<String>,
}
