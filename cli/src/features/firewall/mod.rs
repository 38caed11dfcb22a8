//! The firewall of each server.

pub(crate) mod command;
pub(crate) mod findings;
pub(crate) mod section;
pub(crate) mod trial;
