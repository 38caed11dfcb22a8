//! Checks of each server's system files.

pub(crate) mod command;
pub(crate) mod section;
pub(crate) mod text;
