//! Notifications of incidents.

pub(crate) mod away;
pub(crate) mod command;
pub(crate) mod json;
pub(crate) mod section;
pub(crate) mod view;
