//! The status page.

pub(crate) mod section;
