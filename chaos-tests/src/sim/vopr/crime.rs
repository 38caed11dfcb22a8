//! A server in strange hands: its agent is the honest one, and cannot help what goes out beside it.
//!
//! Deliberately absent: lies about leases, which are not made for a voter that lies (DESIGN §4.1).

use super::minds::Minds;
use super::net::Wire;
use crate::adversary::raft::{CONSENSUS, Member};
use crate::rng::Rng;
use bytes::Bytes;
use std::time::Duration;
use stead_node::agent::simulated::Carrier as _;
use stead_proto::detect::{Detector, Level};
use stead_proto::flood::monitor::{Flood, TrafficSeen};
use stead_proto::id::NodeId;

/// What the sensors of a server see that floods strangers.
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

/// How long it pauses at most between two attempts, in ms: it looks for a way, or lets nobody come to anything.
const PAUSES_MS: [u64; 2] = [1_000, 10];
/// How long it waits for an answer that it does not need.
const NO_MATTER: Duration = Duration::from_millis(1);

/// Tries everything that openraft by itself would believe of a member, for ever; but not while the node leads. An elected leader that
/// lies can write each follower another history: nothing stands against that yet.
pub(super) async fn besiege(mut member: Member, wire: Wire, minds: Minds, mut rng: Rng) {
    let pause_ms = rng.pick(&PAUSES_MS);
    loop {
        tokio::time::sleep(Duration::from_millis(rng.between(1, pause_ms))).await;
        let me = NodeId(member.id);
        let Some(log) = minds.log(me).filter(|log| log.voted_for != me) else { continue };
        member.log = log;
        let mut attacks = member.attacks();
        let (_, frames) = attacks.swap_remove(rng.place(attacks.len()));
        for frame in frames {
            let frame = Bytes::from([&[CONSENSUS], &*frame].concat());
            for peer in minds.others(me) {
                let _ = wire.call(peer, frame.clone(), NO_MATTER, usize::MAX).await;
            }
        }
    }
}
