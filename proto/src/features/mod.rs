//! The features: one folder for each, with the same name as in the other crates.
//!
//! | file in a folder | content |
//! |---|---|
//! | `mod.rs` | what a node reports, and what the replicated state records |
//! | `spec.rs` | its section of the site, with the validation |
//! | `state.rs` | its queries of the state, and how its log entries are applied |
//! | `planner.rs` | what the leader proposes, and the lines of its incidents |
//! | others | its decisions, as small machines without I/O |
//!
//! **Invariant.** A feature imports another only as ARCHITECTURE.md lists it.

pub mod absence;
pub mod abuse;
pub mod access;
pub mod backup;
pub mod certificates;
pub mod configuration;
pub mod database;
pub mod fence;
pub mod files;
pub mod firewall;
pub mod forwarding;
pub mod integrity;
pub mod jobs;
pub mod locks;
pub mod notify;
pub mod pages;
pub mod placement;
pub mod rebuild;
pub mod release;
pub mod restrictions;
pub mod status_page;
