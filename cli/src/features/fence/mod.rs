//! Fencing of isolated servers.

pub(crate) mod findings;
pub(crate) mod section;
