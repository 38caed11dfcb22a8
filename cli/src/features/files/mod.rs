//! Shared directories and SQLite databases.

pub(crate) mod command;
pub(crate) mod findings;
pub(crate) mod json;
pub(crate) mod section;
pub(crate) mod text;
pub(crate) mod unsaved;
pub(crate) mod view;
