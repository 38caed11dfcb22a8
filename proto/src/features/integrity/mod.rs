//! Checks of each server's system files, SSH keys and accounts against a baseline.

pub mod baseline;
pub mod comparison;
pub mod logins;
pub(crate) mod observed;
pub(crate) mod planner;
pub mod spec;
mod state;
