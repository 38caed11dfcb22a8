//! Three whole mesh cores in one process, in virtual time, with a network that delays and cuts, and a log
//! that is given: the way from an event to an endpoint served elsewhere, without any I/O.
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
