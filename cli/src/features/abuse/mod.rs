//! `[abuse]`, and the statement for a provider after a flood.

pub(crate) mod command;
pub(crate) mod section;
