//! Text output: short, aligned, without boxes. Only status words are coloured.
//!
//! **Invariant.** The text depends only on a [`crate::json`] value, the colour setting and the current time.

mod change;
mod mesh;
mod overview;
mod paint;
mod table;
mod traffic;
mod why;

pub(crate) use change::{FEW_VOTERS_WARNING, SYSTEMD_HINT, done, short};
pub(crate) use mesh::{advice, endpoints, incident, incidents, node_answer, node_role, node_state, status};
pub(crate) use overview::overview;
pub(crate) use paint::{Paint, Tone, tone};
pub(crate) use table::Table;
pub(crate) use traffic::{bars, traffic_findings};
pub(crate) use why::why;
