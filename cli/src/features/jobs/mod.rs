//! What runs only on the holder.

#[cfg(target_os = "linux")]
pub(crate) mod command;
pub(crate) mod drill;
mod failed;
pub(crate) mod findings;
pub(crate) mod section;
