//! Measures flood handling in the lab, with real agents and real SYNs, one flood at a time.
//!
//! The victim, another lab host, counts the SYNs with kernel timestamps. Meanwhile visitors request the site
//! and the peers are polled. For comparison, FastNetMon observes the same flood on a separate host.
//!
//! **Invariant.** All packets stay in the lab's namespaces, and every flood is bounded in time and number.

mod agent_fault;
mod fastnetmon;
pub mod figures;
pub mod flooder;
pub(crate) mod honest;
mod inbound;
mod incident;
mod scenario;
pub(crate) mod scene;
mod syn;
mod sys;
pub mod verdict;
pub(crate) mod victim;
mod watch;

pub use agent_fault::{AgentFault, AgentFaultRun};
pub use fastnetmon::{RivalRun, missing as rival_missing, play_rival};
pub use figures::{RivalRow, Row, Spread};
pub use honest::{HonestRun, play_honest};
pub use inbound::{InboundRun, Served, play_inbound};
pub use scenario::Scenario;
pub use scene::all_joined;
pub use scene::{FloodLab, FloodRun};

/// The subcommand that runs a flooder.
pub const FLOODER: &str = "flooder";
/// The subcommand that runs a legitimate client.
pub const CLIENT: &str = "honest-client";
