//! What runs only on the holder.

pub(crate) mod findings;
#[cfg(target_os = "linux")]
pub(crate) mod command;
pub(crate) mod section;
