//! Notifications of incidents.

pub(crate) mod command;
pub(crate) mod findings;
pub(crate) mod json;
pub(crate) mod section;
pub(crate) mod view;
