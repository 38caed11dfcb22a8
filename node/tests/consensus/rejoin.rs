//! How a node votes after its disk was rolled back to an image.

use super::*;

/// Commits an entry on only #1 and #3, then rolls #3 back. The leader #1 stays cut off, as an agent ignores it until
/// the rollback check has ended.
async fn set_back(goes_beyond: bool) -> Cluster {
    let mut cluster = Cluster::of(3, Compaction::default()).await;
    cluster.elect(1).await;
    cluster.write(1, "on all").await;
    cluster.agree().await;
    let image = cluster.disks[&3].image();
    cluster.partition(2);
    cluster.write(1, "acknowledged by #3").await;
    let known = cluster.node(1).status();
    cluster.partition(1);
    cluster.kill(3);
    cluster.disks[&3].restore(image);
    cluster.start(3).await;
    if goes_beyond {
        let end = known.durable_log.unwrap();
        cluster.node(3).forget_up_to(known.term + 1, end).await.unwrap();
        cluster.kill(3);
        cluster.start(3).await;
        assert_eq!(cluster.node(3).known_log(), end);
        assert!(cluster.node(3).status().durable_log < Some(end));
    }
    cluster.reconnect(2);
    cluster
}

/// Whether `node` leads after it has campaigned for some seconds.
async fn can_lead(cluster: &Cluster, node: u64) -> bool {
    let consensus = cluster.node(node);
    for _ in 0..10 {
        consensus.campaign(cluster.highest_term()).await.unwrap();
        tokio::time::sleep(Duration::from_millis(300)).await;
        if consensus.is_fresh_leader(FRESH) {
            return true;
        }
    }
    false
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolled_back_node_elects_no_leader_that_lacks_acknowledged_entries() {
    // Control: #3 is unaware of the rollback.
    let cluster = set_back(false).await;
    assert!(can_lead(&cluster, 2).await, "without the protection, #2 must be electable");

    let cluster = set_back(true).await;
    for node in [2, 3] {
        assert!(!can_lead(&cluster, node).await, "#{node} leads without an entry that was acknowledged");
    }
    cluster.heal();
    // The leader's agent would admit the higher vote.
    let above = cluster.node(2).status();
    cluster.node(1).admit(above.vote_term, above.vote_for);
    cluster.elect(1).await;
    cluster.write(1, "after").await;
    cluster.agree().await;
    let all = ["on all", "acknowledged by #3", "after"].map(|text| text.as_bytes().to_vec());
    assert_eq!(cluster.ledgers[&3].commands(), all);

    // #3 has caught up and can lead.
    cluster.succeed(1, 3).await;
    cluster.write(3, "led by #3").await;
}

/// A hostile follower can claim the same.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_outlives_a_follower_that_lacks_what_it_acknowledged() {
    let cluster = set_back(false).await;
    cluster.heal();
    until("#1 hears its followers", || cluster.node(1).is_fresh_leader(FRESH)).await;
    cluster.write(1, "after").await;
    cluster.agree().await;
    assert_eq!(cluster.ledgers[&3].commands().len(), 3);
    cluster.partition(2);
    cluster.write(1, "acknowledged by #3 again").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_restart_of_all_terms_are_where_they_were() {
    let mut cluster = Cluster::of(3, Compaction::default()).await;
    for node in 1..=3 {
        cluster.node(node).forget_up_to(10_000, (0, 0)).await.unwrap();
    }
    for node in 1..=3 {
        cluster.kill(node);
        cluster.start(node).await;
    }
    let begun = Instant::now();
    cluster.elect(1).await;
    assert!(begun.elapsed() < Duration::from_secs(10), "{:?}", begun.elapsed());
}
