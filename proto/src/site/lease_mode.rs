//! How the length of an endpoint's lease follows the network.
//!
//! The length decides only how fast a takeover is, and how much delay a holder survives. Any length is safe (rule P18).

use super::{Driver, Site};
use crate::codec::versions::MeshVersion;
use crate::id::Name;
use crate::time::Span;
use serde::{Deserialize, Serialize};

/// Earlier versions have only fixed leases.
pub const SINCE: MeshVersion = MeshVersion(15);
/// The longest lease that any mode chooses. It covers the round trip to the other side of the earth twice.
pub const CHOSEN_MAX: Span = Span::from_ms(1_000);
/// A holder begins to renew when two thirds of its lease are left. So it can try three times in a row.
const ROUND_TRIPS: u64 = 5;
/// And it survives twice the worst delay that it knows.
const WORST_DELAYS: u64 = 3;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseMode {
    /// Always `lease_ms`.
    #[default]
    Fixed,
    /// From 60 ms to [`CHOSEN_MAX`].
    Auto,
    /// From 30 ms to `lease_ms`.
    Lan,
}

/// What a node has measured.
#[derive(Clone, Copy, Debug)]
pub struct Measured {
    /// To the farthest voter that it reaches; `None` if it reaches none, or has only just started.
    pub round_trip: Option<Span>,
    /// Of its timers and its renewals, in the last hours.
    pub worst_delay: Span,
    /// Whether its gate closes on time. The fallbacks are slow to close, and cost more for each renewal.
    pub has_exact_gate: bool,
}

impl Site {
    /// The lease that a node asks for; `None` if that is fixed.
    #[must_use]
    pub fn lease_for(&self, endpoint: &Name, measured: Measured) -> Option<Span> {
        let spec = self.endpoints.get(endpoint)?;
        let usual = Span::from_ms(spec.lease_ms.into());
        let (least, most) = match spec.lease_mode {
            LeaseMode::Fixed => return None,
            LeaseMode::Auto => (Span::from_ms(60), CHOSEN_MAX),
            LeaseMode::Lan => (Span::from_ms(30), usual),
        };
        let for_network = measured.round_trip.map_or(usual, |time| least.plus(time.times(ROUND_TRIPS)));
        // With a tiebreaker, each late renewal is a request to a DNS service.
        let may_be_short =
            measured.has_exact_gate && self.moves_cheaply(endpoint) && self.charter.tiebreaker.is_none();
        let floor = if may_be_short { least } else { usual };
        Some(for_network.max(measured.worst_delay.times(WORST_DELAYS)).max(floor).min(most))
    }

    /// Whether a needless takeover costs visitors no more than the takeover itself. Otherwise haste would save a fraction of a second,
    /// and risk a restart, a change of the primary, data that is set aside, or a wait for caches and providers.
    #[must_use]
    pub fn moves_cheaply(&self, endpoint: &Name) -> bool {
        let follows_at_once = self.endpoints.get(endpoint).is_some_and(|spec| match spec.driver {
            Driver::Vip => true,
            Driver::Dns(_) => spec.forward.is_some(),
            Driver::Exec(_) | Driver::FloatingIp(_) | Driver::Tunnel(_) => false,
        });
        follows_at_once
            && self.databases.is_empty()
            && self.jobs_of(endpoint).next().is_none()
            && self.files_written_by(endpoint).next().is_none()
    }
}
