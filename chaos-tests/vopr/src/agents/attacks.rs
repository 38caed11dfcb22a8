//! Attacks from a compromised server. Its agent stays honest, and the attacker acts beside it.
//!
//! Deliberately absent: false lease messages, because the lease assumes honest voters.

use super::agent_views::AgentViews;
use super::net::Wire;
use bytes::Bytes;
use std::time::Duration;
use stead_node::agent::simulated::Carrier as _;
use stead_proto::id::NodeId;
use stead_sim::forged_raft::{CONSENSUS, Member};
use stead_sim::rng::Rng;

/// The longest pause between attacks, for slow probing and for denial of service.
const PAUSES_MS: [u64; 2] = [1_000, 10];
/// The attacker does not need the replies.
const REPLY_TIMEOUT: Duration = Duration::from_millis(1);

/// Keeps sending forged Raft messages, except while the node leads. There is no defence yet against an
/// elected leader that sends each follower a different log.
pub(super) async fn attack_raft(mut member: Member, wire: Wire, views: AgentViews, mut rng: Rng) {
    let pause_ms = rng.pick(&PAUSES_MS);
    loop {
        tokio::time::sleep(Duration::from_millis(rng.between(1, pause_ms))).await;
        let me = NodeId(member.id);
        let Some(log) = views.log(me).filter(|log| log.voted_for != me) else { continue };
        // A leader that has stepped down is still the elected one for a peer that has not noticed.
        let follows =
            |peer| views.log(peer).is_some_and(|its| (its.term, its.leader) == (log.term, Some(me)));
        if views.others(me).into_iter().any(follows) {
            continue;
        }
        member.log = log;
        let mut attacks = member.attacks();
        let (_, frames) = attacks.swap_remove(rng.place(attacks.len()));
        for frame in frames {
            let frame = Bytes::from([&[CONSENSUS], &*frame].concat());
            for peer in views.others(me) {
                let _ = wire.call(peer, frame.clone(), REPLY_TIMEOUT, usize::MAX).await;
            }
        }
    }
}
