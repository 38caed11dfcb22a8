//! Bad input for real agents: a small mesh in the lab, restricted hosts and an intruder.

pub mod asked;
pub mod handicap;
pub mod intruder;
pub mod scene;

pub use handicap::Handicap;
pub use intruder::Intruder;
pub use scene::Scene;
