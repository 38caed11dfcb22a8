//! Bad input for real agents: a small mesh in the lab, restricted hosts and an intruder.

pub mod command_line;
pub mod intruder;
pub mod restrictions;
pub mod scene;

pub use intruder::Intruder;
pub use restrictions::Restriction;
pub use scene::TestMesh;
