//! From the answers of the nodes to what is printed, as text or as JSON.

pub mod json;
pub(crate) mod output;
pub(crate) mod render;
pub(crate) mod view;
