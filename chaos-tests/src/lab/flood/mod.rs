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
mod honest;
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

/// Runs an agent, sample site, flooder or client if the arguments name one. All lab processes use the test's
/// own binary.
#[must_use]
pub fn part(arguments: &[std::ffi::OsString]) -> Option<std::process::ExitCode> {
    let word = arguments.get(1)?.to_str()?;
    match word {
        "agent" | "forwarder" | "relay" | "sample-site" => Some(stead::run(arguments.to_vec()).into()),
        FLOODER => Some(flooder::main(arguments)),
        CLIENT => Some(honest::main(arguments)),
        _ => None,
    }
}
