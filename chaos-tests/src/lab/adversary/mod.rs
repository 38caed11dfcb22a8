//! Hostile members attack real agents in the lab.
//!
//! **Invariant.** Results come from honest nodes, visitors and the victim, never from the hostile node. All
//! packets stay in the lab's namespaces.

pub mod break_in;
pub mod censor;
pub mod evicted;
mod malware;
pub mod member;
pub mod mute;
mod outage_meter;
pub mod raft;
mod role;
mod row;
pub mod two_faced;
pub mod usurper;
pub mod warrant;

pub use malware::{Night, Struck};
pub use role::Role;
pub use row::Row;
