//! What runs only on the holder.

pub(crate) mod command;
pub(crate) mod section;
pub(crate) mod view;
