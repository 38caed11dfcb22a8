//! Output that several commands share: `view` turns the nodes' answers into `json` values, `findings` says what is wrong with them,
//! `render` formats both as text, and `output` prints text or JSON.

pub(crate) mod findings;
pub mod json;
pub(crate) mod listeners;
pub(crate) mod output;
pub(crate) mod render;
pub(crate) mod view;
