//! How long a holder waits before it moves the site, and where the site returns to.

pub(crate) mod findings;
pub(crate) mod section;
