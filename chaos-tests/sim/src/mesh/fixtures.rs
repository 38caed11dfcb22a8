//! The keys, members and site with which every simulated mesh starts.

use super::swarm::Plan;
use stead_proto::detect::{Detector, Level};
use stead_proto::flood::monitor::{Flood, TrafficSeen};
use stead_proto::genesis::Genesis;

pub use stead_test_world::fixtures::{home, key, key_seed, member, operator, web, www};

#[must_use]
pub fn genesis(plan: &Plan) -> Genesis {
    stead_test_world::fixtures::genesis(plan.nodes, plan.lease_ms)
}

/// The sensor data of a server that sends a flood.
#[must_use]
pub fn flood(unix_ms: u64) -> TrafficSeen {
    let flood = Flood {
        began_unix_ms: unix_ms,
        worst: Level::Convict,
        detectors: vec![Detector::Provenance],
        peak: 1_000,
        ..Flood::default()
    };
    TrafficSeen { flood: Some(flood), ..TrafficSeen::default() }
}
