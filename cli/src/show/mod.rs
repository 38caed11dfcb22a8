//! Output that several commands share: `view` turns the nodes' answers into `json` values, `render` formats
//! these as text, and `output` prints either.

pub mod json;
pub(crate) mod output;
pub(crate) mod render;
pub(crate) mod view;
