//! What `stead away` and `stead status` find on the servers themselves.

pub(crate) mod findings;
pub(crate) mod section;
