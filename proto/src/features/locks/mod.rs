//! Servers that their provider has locked, as after an abuse complaint.

pub(crate) mod planner;
