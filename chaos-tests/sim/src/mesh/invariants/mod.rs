//! The invariants that `cores` and `vopr` both check, one per file.

mod calm_incidents;
mod honest_stay;

pub use calm_incidents::CalmIncidents;
pub use honest_stay::HonestStay;
use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The invariant's name, which is that of its file.
    pub rule: &'static str,
    pub what: String,
    /// When, in ms of true time since the run began.
    pub at_ms: u64,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {} ms: {}", self.rule, self.at_ms, self.what)
    }
}
