//! Rebuilds of lost servers.

pub(crate) mod findings;
pub(crate) mod section;
