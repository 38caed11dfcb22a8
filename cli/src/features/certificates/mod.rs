//! TLS certificates.

pub(crate) mod findings;
pub(crate) mod json;
pub(crate) mod section;
pub(crate) mod text;
pub(crate) mod view;
