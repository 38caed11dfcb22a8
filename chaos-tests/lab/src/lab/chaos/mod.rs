//! Random, overlapping faults on a mesh of real agents, checked from outside.
//!
//! A seed determines the faults ([`schedule()`]). The mesh is real, so runs still differ. The checks:
//! - Always: no two nodes answer for the endpoint at once (the switch sees each frame), no node is demoted or
//!   isolated, no unexplained error is logged, and resource use is bounded.
//! - After each round's repair: one node leads, one serves, and all have the same state.
//! - At the end: no acknowledged command is lost.

mod accusations;
mod disks;
mod fault;
mod journal;
mod kind;
mod play;
mod schedule;
mod sys;
mod table;

pub use kind::Kind;
pub use play::{Chaos, RoundResult};
pub use schedule::{Round, schedule};
pub use table::Table;
