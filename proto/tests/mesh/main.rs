//! Runs several mesh cores in one process, without I/O: virtual time, a network with delays and partitions,
//! and a shared log in place of Raft.
#![allow(missing_docs, clippy::as_conversions, clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

mod access;
mod accusations;
mod address_conflicts;
mod addresses;
mod alarms;
mod backups;
mod certificates;
mod codes;
mod copies;
mod databases;
mod diverged;
mod equivocation;
mod external_checks;
mod faults;
mod fences;
mod files;
mod forged;
mod forwarding;
mod full_disks;
mod fuzz;
mod handover;
mod hosts;
mod idle_holder;
mod invitations;
mod isolation;
mod jobs;
mod notifications;
mod operators;
mod pages;
mod probation;
mod rebuilds;
mod recovery;
mod releases;
mod restart;
mod rollouts;
mod roster;
mod routing;
mod snapshots;
mod stalled_leader;
mod takeover;
mod tiebreaker;
mod upgrades;
mod what_if;
mod world;
