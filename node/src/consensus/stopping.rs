//! What a leader does before it stops: it tells every voter what is committed.
//!
//! A lease needs two voters with the same plan. If the leader stopped just after it had committed a plan that only
//! one follower knew, the two remaining voters would refuse each other until the next election.

use std::collections::BTreeSet;
use std::time::Duration;

use super::status::Metrics;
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
            let has_entries = |metrics: &Metrics, voter: &u64| {
                let matched = metrics.replication.as_ref().and_then(|all| *all.get(voter)?);
                *voter == self.me || matched.map(|id| id.index) >= status.applied
            };
            let mut metrics = self.source.metrics.clone();
            let _ = metrics.wait_for(|now| status.voters.iter().all(|voter| has_entries(now, voter))).await;
            let (contact, ballot) = (&self.source.contact, self.source.ballot());
            let each: Vec<_> = status.voters.iter().map(|voter| BTreeSet::from([*voter])).collect();
            let replicated = contact.now();
            while contact.of_majority(self.me, ballot, &each, contact.now()) < Some(replicated) {
                let _ = self.raft.trigger().heartbeat().await;
                tokio::time::sleep(AGAIN).await;
            }
        };
        let _ = tokio::time::timeout(deadline, announce).await;
    }
}
