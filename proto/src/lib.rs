//! The protocol and all decisions of the stead mesh, without I/O.
//!
//! Ids, wire messages and their codec, signed statements, the replicated state and its `apply`, and the pure
//! state machines: leases, failure detection, endpoint placement, elections.
//!
//! **Invariant.** No clock, socket, thread, file or random source is reachable from here: the crate is
//! `no_std`. Time, seeds and configuration are arguments; actions are returned as effects.
#![no_std]
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::as_conversions))]

extern crate alloc;

mod base;
mod earlier_paths;
pub mod election;
pub mod features;
pub mod flood;
pub mod isolation;
pub mod lease;
pub mod mesh;
pub mod planner;
pub mod report;
pub mod site;
pub mod state;

// Each module has a short path, whichever folder it is in.
#[cfg(feature = "weaken")]
pub use base::marks;
#[cfg(not(feature = "weaken"))]
use base::marks;
pub use base::{codec, cron, id, limits, machine, root_code, rules, sentences, sign, time};
use base::{peak, text};
pub use flood::{detect, telemetry};
pub use lease::{config, plan};
pub use mesh::{admin, message};
pub use planner::{inventory, liveness, what_if};
pub use report::{history, outside, routing};
pub use site::{bans, dns, floating_ip, guard, health, service};
pub use state::{
    command, evidence, genesis, incident, incident_text, memory, order, readiness, reason, recovery, roster,
    seed,
};

#[doc(hidden)]
pub use earlier_paths::*;
