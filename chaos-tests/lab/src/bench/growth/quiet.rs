//! An idle mesh in virtual time: real cores, a lossless network and a modelled log.
//!
//! Measures the cores' messages and CPU time. Deliberately absent: encryption, packets, consensus and
//! sensors.

use std::time::Duration;

use anyhow::ensure;
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;
use stead_proto::codec::versions::MeshVersion;
use stead_proto::roster::Role;
use stead_proto::time::Span;
use stead_test_world::fixtures::genesis;
use stead_test_world::scripted::{LEASE_MS, Node, World};

/// Time until leases are held and all nodes have exchanged reports.
const SETTLING_MS: u64 = 10_000;

/// What one node costs in a second, on average over all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Cost {
    /// Messages sent: datagrams, and reports to each peer.
    pub messages_per_s: f64,
    /// Their bytes, before encryption.
    pub bytes_per_s: f64,
    /// CPU use of the protocol core, relative to one CPU.
    pub cpu_percent: f64,
}

/// Measures a mesh of this size for `time`.
///
/// # Errors
/// If the mesh does not stay idle, or no node serves at the end.
pub fn watch(voters: u8, learners: u8, time: Span) -> anyhow::Result<Cost> {
    let mut genesis = genesis((voters + learners).into(), LEASE_MS);
    for member in genesis.members.iter_mut().skip(voters.into()) {
        member.role = Role::Learner;
    }
    let mut world = World::found(genesis, MeshVersion::NEWEST);
    let leader = world.leader;
    world.run_ms(SETTLING_MS);
    (world.net.messages, world.net.bytes) = (0, 0);
    let before = processor_s();
    world.run_ms(time.as_ms());
    let cpu_s = processor_s() - before;

    let mesh = format!("a mesh of {voters} voters and {learners} learners");
    ensure!(!world.holders().is_empty(), "no node serves in {mesh}");
    let is_calm = |node: &Node| node.decided.joined && node.decided.refused.is_empty();
    let is_idle =
        world.leader == leader && world.outside.peer_looks == 0 && world.nodes.values().all(is_calm);
    ensure!(is_idle, "a node suspects a peer in {mesh}: {:#?}", world.explain());

    let seconds = Duration::from_nanos(time.as_ns()).as_secs_f64() * f64::from(voters + learners);
    let per_s = |count: usize| f64::from(u32::try_from(count).unwrap_or(u32::MAX)) / seconds;
    Ok(Cost {
        messages_per_s: per_s(world.net.messages),
        bytes_per_s: per_s(world.net.bytes),
        cpu_percent: cpu_s / seconds * 100.0,
    })
}

/// The CPU time of this thread.
fn processor_s() -> f64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec.try_into().unwrap_or(0), time.tv_nsec.try_into().unwrap_or(0)).as_secs_f64()
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn idle_traffic_grows_with_the_number_of_nodes() {
        let said = [(3, 0), (5, 0), (9, 0), (3, 10)]
            .map(|(voters, learners)| watch(voters, learners, Span::from_ms(2_000)).unwrap().bytes_per_s);
        assert!(said.is_sorted() && said.iter().all(|bytes| *bytes > 100.0), "{said:?}");
    }
}
