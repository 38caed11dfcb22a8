//! TLS certificates.

pub(crate) mod away;
pub(crate) mod json;
pub(crate) mod section;
pub(crate) mod text;
pub(crate) mod view;
