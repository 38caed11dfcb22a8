//! Faults at random on a mesh of real agents, several at a time, judged from outside.
//!
//! A seed deals the faults ([`schedule()`]); the mesh itself is real and so never quite the same twice. What always has
//! to hold: no two nodes answer for the endpoint at once (each frame is seen at the switch), nobody is accused to the
//! end, journals have no error that no fault explains, and agents take no more and more. After each round all is healed:
//! then one leads, one serves, all have the same state. At the end every acknowledged order is there.

mod disks;
mod fault;
mod journal;
mod jury;
mod kind;
mod play;
mod schedule;
mod sys;
mod table;

pub use kind::Kind;
pub use play::{Chaos, Played};
pub use schedule::{Round, schedule};
pub use table::Table;
