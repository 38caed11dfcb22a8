//! An absence of the operator: what could run out in it, and the time in which the mesh may do more by itself.

pub mod accounting;
pub mod forecast;
pub(crate) mod observed;
pub(crate) mod planner;
mod silence;
mod state;
pub mod stores;
pub mod waivers;

use crate::codec::versions::is_default;
use crate::id::Name;
use serde::{Deserialize, Serialize};

pub use silence::{ANSWER_WITHIN_MS, Answered, Silence};

/// A period in which the mesh may do more by itself. An admin has signed it, or no operator has answered an incident.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Absence {
    /// The log index of its beginning.
    pub index: u64,
    pub by: Name,
    /// By the clocks of a majority of voters.
    pub until_unix_ms: u64,
    /// How many rebuilds have begun since.
    pub rebuilds: u8,
    /// `None` if an admin has begun it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub silence: Option<Silence>,
}
