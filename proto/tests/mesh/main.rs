//! Runs several mesh cores in one process, without I/O: virtual time, a network with delays and partitions,
//! and a shared log in place of Raft.
#![allow(missing_docs, clippy::as_conversions, clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

mod address_conflicts;
mod addresses;
mod alarms;
mod codes;
mod copies;
mod diverged;
mod faults;
mod fences;
mod foresight;
mod forged;
mod fuzz;
mod invitations;
mod judging;
mod neglect;
mod notices;
mod operators;
mod outside;
mod probation;
mod recovery;
mod roster;
mod routing;
mod secrets;
mod snapshots;
mod takeover;
mod testimonies;
mod tiebreaker;
mod upgrades;
mod withholding;
mod world;
