//! An absence of the operator: what could run out in it, and the time in which the mesh may do more by itself.

pub mod accounting;
pub mod forecast;
pub(crate) mod observed;
pub(crate) mod planner;
mod state;
pub mod stores;
pub mod waivers;

use crate::id::Name;
use serde::{Deserialize, Serialize};

/// A period in which the mesh may do more by itself. An admin has signed it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Absence {
    /// The log index of its beginning.
    pub index: u64,
    pub by: Name,
    /// By the clocks of a majority of voters.
    pub until_unix_ms: u64,
    /// How many rebuilds have begun since.
    pub rebuilds: u8,
}
