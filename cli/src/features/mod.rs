//! The features: one folder for each, with the same name as in the other crates.
//!
//! | file in a folder | content |
//! |---|---|
//! | `section.rs` | reads and writes its part of site.toml |
//! | `json.rs`, `view.rs`, `text.rs` | its part of `stead status`: the JSON, how that is computed, and its text |
//! | `findings.rs` | what is wrong with it, for `status`, `doctor`, `away` and the commands that set a mesh up |
//! | `command` | its own command |
//!
//! **Invariant.** A feature imports another only as ARCHITECTURE.md lists it.

pub(crate) mod absence;
pub(crate) mod abuse;
pub(crate) mod access;
pub(crate) mod backup;
pub(crate) mod certificates;
pub(crate) mod configuration;
pub(crate) mod database;
pub(crate) mod fence;
pub(crate) mod files;
pub(crate) mod firewall;
pub(crate) mod forwarding;
pub(crate) mod integrity;
pub(crate) mod jobs;
pub(crate) mod notify;
pub(crate) mod pages;
pub(crate) mod placement;
pub(crate) mod rebuild;
pub(crate) mod release;
pub(crate) mod restrictions;
pub(crate) mod status_page;
