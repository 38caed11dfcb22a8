//! The arguments and the output of each simulation.

pub mod cores;
pub mod detectors;
pub mod lease_search;
pub mod three_weeks;
pub mod trials;
