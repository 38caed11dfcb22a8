//! Three weeks without the operator, in virtual time, with the real cores and database keepers. [`play`] has three servers and a
//! witness at four providers, which rebuild what is lost. [`protected::play`] has the site that `stead protect` makes.
//!
//! Raft and the network are those of [`crate::cores`]. Application, PostgreSQL, DNS, CA, providers and visitors are models,
//! which take a step every [`TICK_MS`].
//!
//! **Invariant.** After he has left, the operator's key signs nothing but the wrong configuration.

mod application;
mod certificate;
mod cold;
mod faults;
mod outcome;
pub mod protected;
mod provider;
mod rebuilds;
mod record;
mod run;
mod server;
mod site;
mod visitors;
mod writes;

pub use outcome::{Cause, Outcome, Summary};
pub use record::Record;

pub use crate::absence::{ABSENCE_MS, Fault, HOUR_MS, MINUTE_MS};
pub use crate::models::TICK_MS;

use crate::mesh::step_log::StepLog;

/// How much of the time the cores run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Pace {
    /// All of it.
    Whole,
    /// Once nothing has changed for a while, the models and wall clocks jump to their next event. Visitors are counted as
    /// before the jump.
    Coarse,
}

/// Runs one seed. Both paces get the same faults at the same times. Enable [`stead_proto::sign::mock`] first.
#[must_use]
pub fn play(seed: u64, pace: Pace, step_log: StepLog) -> Outcome {
    run::Run::new(seed, pace, step_log).play()
}
