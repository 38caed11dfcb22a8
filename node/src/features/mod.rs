//! The features: one folder for each, with the same name as in the other crates.
//!
//! A feature watches the replicated state, asks its decisions in `stead_proto::features` what to do, acts, and publishes what it
//! saw as an observation. The leader turns the observations of all servers into incidents.
//!
//! **Invariant.** A feature imports another only as ARCHITECTURE.md lists it.

#[cfg(target_os = "linux")]
pub(crate) mod absence;
pub mod abuse;
#[cfg(target_os = "linux")]
pub(crate) mod access;
#[cfg(target_os = "linux")]
pub mod backup;
pub mod certificates;
#[cfg(target_os = "linux")]
pub(crate) mod configuration;
mod context;
#[cfg(target_os = "linux")]
pub mod database;
pub mod fence;
#[cfg(target_os = "linux")]
pub(crate) mod files;
#[cfg(target_os = "linux")]
pub(crate) mod firewall;
#[cfg(target_os = "linux")]
pub mod forwarding;
#[cfg(target_os = "linux")]
pub(crate) mod integrity;
#[cfg(target_os = "linux")]
pub mod jobs;
#[cfg(target_os = "linux")]
pub(crate) mod locks;
pub mod notify;
#[cfg(target_os = "linux")]
pub(crate) mod pages;
#[cfg(target_os = "linux")]
pub(crate) mod placement;
#[cfg(target_os = "linux")]
pub(crate) mod rebuild;
#[cfg(target_os = "linux")]
pub mod release;
#[cfg(target_os = "linux")]
pub mod restrictions;
pub(crate) mod secret_files;
#[cfg(target_os = "linux")]
pub mod status_page;

#[cfg(target_os = "linux")]
mod links;

pub(crate) use context::{Ask, Context, blocking};
#[cfg(target_os = "linux")]
pub(crate) use links::{Calls, Links, Reads};
