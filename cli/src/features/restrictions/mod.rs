//! Keeps the other web servers as closed as the first one.

#[cfg(target_os = "linux")]
pub(crate) mod command;
pub(crate) mod findings;
pub(crate) mod remote;
