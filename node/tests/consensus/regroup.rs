//! Recovery after the loss of a majority.

use super::members::want;
use super::*;
use stead_node::consensus::{LogRecovery, LogRecoveryOutcome, regroup};
use stead_node::storage::{Store, Tree};

/// #1 leads five nodes and has one uncommitted command. Then all nodes but #1 and #2 are lost.
async fn lost() -> (Cluster, LogRecovery) {
    let cluster = Cluster::of(5, Compaction::default()).await;
    cluster.elect(1).await;
    for i in 0..20 {
        cluster.write(1, &format!("write {i}")).await;
    }
    cluster.agree().await;
    cluster.partition(1);
    let waits = cluster.node(1).propose(b"nobody knows".to_vec(), Duration::from_millis(300)).await;
    assert_eq!(waits, Err(ProposeError::Timeout));
    let last = cluster.node(1).status().durable_log.unwrap();
    (1..=5).for_each(|node| cluster.kill(node));
    cluster.heal();
    let command = want(&[1], &[2]).into_bytes();
    (cluster, LogRecovery { me: 1, last, term: last.0 + 3, lost: [3, 4, 5].into(), command })
}

/// Has the operator's override that makes #1 the only voter.
#[derive(Debug)]
struct Overridden;

impl Electors for Overridden {
    fn keys(&self) -> BTreeMap<NodeId, PublicKey> {
        Everybody.keys()
    }

    fn voters(&self) -> BTreeSet<NodeId> {
        Everybody.voters()
    }

    fn voters_override(&self) -> Option<BTreeSet<NodeId>> {
        Some([NodeId(1)].into())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_five_recovers_its_whole_log_and_notified_nodes_follow() {
    let (mut cluster, how) = lost().await;
    assert_eq!(regroup(&cluster.disks[&1].open(), &how).unwrap(), LogRecoveryOutcome::Now);
    assert_eq!(regroup(&cluster.disks[&1].open(), &how).unwrap(), LogRecoveryOutcome::Before);
    cluster.start(1).await;
    let (voters, learners) = (BTreeSet::from([1]), BTreeSet::from([2]));
    let knows_it =
        |status: &stead_node::consensus::Status| (&status.voters, &status.learners) == (&voters, &learners);
    until("the new membership applies before any election", || knows_it(&cluster.node(1).status())).await;
    cluster.elect(1).await;
    cluster.write(1, "alone").await;
    let commands = cluster.ledgers[&1].commands();
    assert_eq!(commands.len(), 23);
    assert_eq!(commands[20..], [b"nobody knows".to_vec(), how.command, b"alone".to_vec()]);

    // A node without the override rejects the new leader.
    cluster.start(2).await;
    for _ in 0..3 {
        cluster.net.0.lock().unwrap().frames.remove(&(1, 2));
        until("#1 contacts #2", || cluster.net.0.lock().unwrap().frames.contains_key(&(1, 2))).await;
    }
    assert_ne!(cluster.node(2).status().leader, Some(1));
    assert!(!cluster.ledgers[&2].commands().contains(&b"alone".to_vec()));
    cluster.kill(2);
    cluster.start_as(2, Arc::new(Overridden)).await;
    cluster.agree().await;
    let refused = cluster.net.0.lock().unwrap().refused.clone();
    assert!(
        !refused.iter().any(|error| matches!(error, GateError::InvalidMembershipChange { .. })),
        "{refused:?}"
    );
    let (voters, learners) = ([1, 2].into(), [].into());
    cluster.write(1, &want(&[1, 2], &[])).await;
    until("#2 votes", || cluster.node(1).set_membership(&voters, &learners) == Ok(Progress::Done)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_power_cut_at_any_write_leaves_what_the_next_start_completes() {
    for kept in 0..8 {
        let (mut cluster, how) = lost().await;
        let disk = cluster.disks[&1].clone();
        disk.withhold_syncs();
        assert_eq!(regroup(&disk.open(), &how).unwrap(), LogRecoveryOutcome::Now);
        disk.crash(kept);
        let again = regroup(&disk.open(), &how).unwrap();
        assert_ne!(again, LogRecoveryOutcome::Overtaken, "{kept} writes were kept");
        cluster.start(1).await;
        cluster.elect(1).await;
        assert_eq!(cluster.ledgers[&1].commands().len(), 22, "{kept} writes were kept");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_went_on_in_another_way_is_left_alone() {
    let (mut cluster, how) = lost().await;
    for node in [2, 3, 4, 5, 1] {
        cluster.start(node).await;
    }
    cluster.elect(2).await;
    cluster.write(2, "the others are back").await;
    cluster.agree().await;
    cluster.kill(1);
    let store = cluster.disks[&1].open();
    let before = store.last(Tree::Log).unwrap();
    assert_ne!(regroup(&store, &how).unwrap(), LogRecoveryOutcome::Now);
    assert_eq!(store.last(Tree::Log).unwrap(), before);
}
