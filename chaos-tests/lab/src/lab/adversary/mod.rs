//! Hostile members attack real agents in the lab.
//!
//! **Invariant.** Results come from honest nodes, visitors and the victim, never from the hostile node. All
//! packets stay in the lab's namespaces.

pub mod address_hijack;
pub mod break_in;
pub mod censor;
pub mod equivocation;
pub mod fake_fence;
mod malware;
pub mod member;
pub mod mute;
mod outage_meter;
pub mod raft;
pub mod rejoin_attempts;
mod role;
mod row;

pub use malware::{MalwareLab, MalwareRun};
pub use role::Role;
pub use row::Row;
