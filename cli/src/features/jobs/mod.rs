//! What runs only on the holder.

pub(crate) mod away;
#[cfg(target_os = "linux")]
pub(crate) mod command;
pub(crate) mod section;
pub(crate) mod view;
