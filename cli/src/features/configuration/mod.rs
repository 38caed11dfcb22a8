//! Configuration files that are part of the site.

pub(crate) mod section;
pub(crate) mod source;
