//! Rebuilds of lost servers.

pub(crate) mod away;
pub(crate) mod section;
