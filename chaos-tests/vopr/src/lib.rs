//! The simulation of whole agents, and the planted bugs that all simulations must find.

pub mod agents;
pub mod known_bugs;
