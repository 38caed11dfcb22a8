//! What a leader does before it stops: it tells every voter what is committed.
//!
//! A lease needs two voters with the same plan. If the leader stopped just after it had committed a plan that only
//! one follower knew, the two remaining voters would refuse each other until the next election.

use std::time::Duration;

use super::{Consensus, Role};

/// The pause between two heartbeats that carry the commit index.
const AGAIN: Duration = Duration::from_millis(5);

impl Consensus {
    /// On a leader, waits until every voter knows that the entries applied here are committed. Gives up after
    /// `deadline`, because a voter may be down.
    pub async fn announce_commits(&self, deadline: Duration) {
        let status = self.status();
        if status.role != Role::Leader {
            return;
        }
        let announce = async {
            let knows = |voter: &u64| {
                *voter == self.me || self.source.contact.commit_known_to(*voter) >= status.applied
            };
            while !status.voters.iter().all(knows) {
                let _ = self.raft.trigger().heartbeat().await;
                tokio::time::sleep(AGAIN).await;
            }
        };
        let _ = tokio::time::timeout(deadline, announce).await;
    }
}
