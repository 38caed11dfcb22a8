//! What `stead away` finds on the servers themselves.

pub(crate) mod findings;
