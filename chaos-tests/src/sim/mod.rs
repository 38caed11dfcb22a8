//! Deterministic simulations in virtual time. A seed replays a run exactly.

pub mod cores;
pub mod database;
pub mod known_bugs;
pub mod lease_search;
pub mod tally;
pub mod three_weeks;
pub mod trials;
pub mod vopr;
