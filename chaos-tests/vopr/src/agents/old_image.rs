//! A fixed schedule in which only the rollback check (rule P3) keeps acknowledged commands from being lost.
//!
//! Random runs repair all other faults before they restore a server, so they seldom get that far.
//!
//! ```text
//! take images ─▶ elect again ─▶ cut C off ─▶ commit on A and B ─▶ restore B, stop A ─▶ B and C may elect ─▶ all heal
//! ```
//!
//! C has seen B vote in the second term. With the check, B waits until A is back. Without it, B and C elect a leader that lacks the
//! commands. If C had seen nothing of B since the image, the check could not help: that is a known limit.

use super::client::Client;
use super::world::World;
use super::{FRESH_ORDERS, POLL_EVERY, recover};
use std::collections::BTreeSet;
use std::io;
use std::time::Duration;
use stead_proto::id::NodeId;
use stead_sim::mesh::swarm::{LinkQuality, Plan};
use stead_sim::releases::Releases;
use stead_sim::rng::Rng;
use tokio::time::sleep;

/// Time for several elections, and for a restored node to rejoin if it may.
const WITHOUT_LEADER_MS: u64 = 30_000;
/// Time for several reports of each node.
const REPORTS_TAKE: Duration = Duration::from_secs(3);

/// Three servers with the default timing, exact clocks and good links.
pub(super) fn plan() -> Plan {
    Plan {
        nodes: 3,
        heartbeat: Duration::from_millis(250),
        election_timeout: Duration::from_secs(1),
        snapshot_entries: 1_000,
        lease_ms: 1_000,
        fair: LinkQuality { delay_ms: 2, jitter_ms: 2, loss_ppm: 0, twice_ppm: 0 },
        faults: Vec::new(),
        calm_ms: 0,
        orders_ms: 0,
        sync_ms: 1,
        rates: vec![1_000_000; 3],
        releases: Releases::NEWEST,
    }
}

/// Goes on after a violation, so that the run shows the harm as well as its cause.
pub(super) async fn play(world: &mut World, mut client: Client, rng: &mut Rng) -> io::Result<()> {
    let all: BTreeSet<NodeId> = world.machines.keys().copied().collect();
    recover(world, &mut client, &all, rng).await?;
    for machine in world.machines.values_mut() {
        machine.image = Some(machine.disk.image());
    }

    let first_leader = leader(world)?;
    world.kill(first_leader, rng);
    recover(world, &mut client, &(&all - &[first_leader].into()), rng).await?;
    world.start(first_leader, rng);
    recover(world, &mut client, &all, rng).await?;
    sleep(REPORTS_TAKE).await;

    let a = leader(world)?;
    let followers: Vec<NodeId> = all.iter().copied().filter(|node| *node != a).collect();
    let [b, c] = *followers.as_slice() else {
        return Err(io::Error::other("the mesh must have three nodes"));
    };
    world.net.cut([(a, c), (c, a), (b, c), (c, b)].into());
    client.nodes = vec![a];
    for _ in 0..FRESH_ORDERS {
        if !client.order_move().await {
            return Err(io::Error::other(format!("{a} and {b} must commit without {c}")));
        }
    }

    world.kill(a, rng);
    world.restore(b, rng)?;
    world.net.cut(BTreeSet::new());
    world.start(b, rng);
    client.nodes = followers;
    let end_ms = world.time.ms() + WITHOUT_LEADER_MS;
    while world.time.ms() < end_ms {
        sleep(POLL_EVERY).await;
        world.supervise(rng)?;
        if world.views().leader().is_some() {
            client.order_move().await;
        }
    }

    // A would meet a second history, in which Raft's own assertions need not hold.
    if world.checker.verdict().is_some() {
        return Ok(());
    }
    world.start(a, rng);
    recover(world, &mut client, &all, rng).await
}

fn leader(world: &World) -> io::Result<NodeId> {
    world.views().leader().ok_or_else(|| io::Error::other("the mesh must have a leader"))
}
