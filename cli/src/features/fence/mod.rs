//! Fencing of isolated servers.

pub(crate) mod away;
pub(crate) mod section;
