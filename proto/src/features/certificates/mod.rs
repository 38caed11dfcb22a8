//! Decisions about the site's TLS certificates: when to order one, when to warn, and which to revoke.
//!
//! **Invariant.** Times are Unix seconds by the CA's clock, because a server's own clock may be wrong.

pub(crate) mod observed;
pub(crate) mod planner;
pub mod renewal;
pub mod revocation;
pub mod seen;
pub mod spec;
