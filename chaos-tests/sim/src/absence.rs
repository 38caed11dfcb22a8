//! What goes wrong in three weeks without the operator, and when.
//!
//! The times are independent of each other, so faults sometimes overlap.

use crate::rng::Rng;
use serde::{Deserialize, Serialize};

pub const MINUTE_MS: u64 = 60_000;
pub const HOUR_MS: u64 = 60 * MINUTE_MS;
pub const ABSENCE_MS: u64 = 21 * 24 * HOUR_MS;
const OUTAGE_MS: u64 = 6 * HOUR_MS;
const LAST_DAY_MS: u64 = 24 * HOUR_MS;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fault {
    /// A server is gone for good.
    Loss,
    /// A server sends a SYN flood.
    Compromise,
    /// Nobody frees it.
    FullDisk,
    /// That of one server, for its DNS records and its certificate.
    ExpiredToken,
    /// From now on, the application of the holder hangs after a day or two.
    Leak,
    /// The machines and the API of one provider.
    ProviderDown,
    ProviderBack,
    /// With it, the application answers with an error.
    WrongConfiguration,
}

#[derive(Clone, Copy, Debug)]
pub struct Strike {
    /// From the start of the absence.
    pub at_ms: u64,
    pub fault: Fault,
    /// Chooses the victim among those that exist then.
    pub choice: u64,
}

impl Fault {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Loss => "server lost",
            Self::Compromise => "server compromised",
            Self::FullDisk => "disk full",
            Self::ExpiredToken => "token expired",
            Self::Leak => "application leaks",
            Self::ProviderDown => "provider down",
            Self::ProviderBack => "provider back",
            Self::WrongConfiguration => "wrong configuration",
        }
    }
}

/// The last strike comes first.
pub fn draw(rng: &mut Rng) -> Vec<Strike> {
    let anytime = [Fault::Loss, Fault::Loss, Fault::Compromise, Fault::FullDisk, Fault::ExpiredToken];
    let mut times = Vec::from_iter(anytime.map(|fault| (fault, rng.below(ABSENCE_MS))));
    let outage = rng.below(ABSENCE_MS - OUTAGE_MS);
    // The last day is that before he leaves, or that before he returns.
    let push = if rng.chance(500_000) { 0 } else { ABSENCE_MS - rng.between(1, LAST_DAY_MS) };
    times.extend([
        (Fault::Leak, rng.below(ABSENCE_MS / 2)),
        (Fault::ProviderDown, outage),
        (Fault::ProviderBack, outage + OUTAGE_MS),
        (Fault::WrongConfiguration, push),
    ]);
    times.sort_by_key(|(_, at_ms)| std::cmp::Reverse(*at_ms));
    times.into_iter().map(|(fault, at_ms)| Strike { at_ms, fault, choice: rng.bits() }).collect()
}
