//! For people: short, aligned, no boxes; colour only on words of state.
//!
//! **Invariant.** A function of a value from [`crate::json`], the paint and the hour, and nothing else.

mod change;
mod mesh;
mod paint;
mod table;
mod traffic;
mod why;

pub(crate) use change::{FEW, PACKAGED, done, short};
pub(crate) use mesh::{advice, endpoints, incident, incidents, node_answer, node_role, node_state, status};
pub(crate) use paint::{Paint, Tone, tone};
pub(crate) use table::Table;
pub(crate) use traffic::{bars, traffic_story};
pub(crate) use why::why;
