//! What the simulations of whole meshes share: the plan of a run, its first members, its trace and its result.

pub mod equivocation;
pub mod fixtures;
pub mod fleet;
pub mod invariants;
pub mod outcome;
pub mod step_log;
pub mod swarm;
pub mod trace;
