//! Access checks: open ports that the site does not name.

pub(crate) mod findings;
