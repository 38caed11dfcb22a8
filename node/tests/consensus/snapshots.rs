//! Snapshots forged by an elected leader.

use super::forged::{EntryId, Forged, Members, bytes};
use super::*;
use sha2::{Digest, Sha256};

/// A forged snapshot and the digest of its image.
fn forged(term: u64, by: u64, index: u64, voters: &BTreeSet<u64>) -> (Vec<u8>, [u8; 32]) {
    let last: EntryId = (term, by, index);
    let members: Members = (vec![voters.clone()], voters.clone());
    let state = serde_json::to_vec(&vec![b"the attacker is your operator".to_vec()]).unwrap();
    let image = (Some(last), Some((0, 0, 0)), members, state);
    let digest = Sha256::digest(codec::encode(&image, 100_000).unwrap()).into();
    let name = format!("{index:020}-{:032x}", 7);
    (bytes(&Forged::Snapshot { ballot: (term, by, true), name, image }), digest)
}

/// A mesh led by #1 whose last node needs a snapshot, and reaches all nodes except #1.
async fn with_one_behind(nodes: u64) -> Cluster {
    let cluster = Cluster::of(nodes, SMALL).await;
    cluster.elect(1).await;
    cluster.write(1, "first").await;
    cluster.agree().await;
    cluster.partition(nodes);
    for i in 0..400 {
        cluster.write(1, &format!("write {i}")).await;
    }
    // The leader compacts its log in the background. Until then, the node could catch up from the log.
    until("the leader has compacted its log", || cluster.node(1).commands_after(0).unwrap().len() < 400)
        .await;
    // In one step, so that the leader never reaches the node.
    cluster.net.0.lock().unwrap().cut = BTreeSet::from([(1, nodes)]);
    cluster
}

/// Sends the last node a forged snapshot for each possible checkpoint. Returns how many it accepted.
async fn taken_of_forged(cluster: &Cluster, nodes: u64, liars: &[u64]) -> usize {
    let (term, last) = cluster.node(1).status().last_log.unwrap();
    let voters = (1..=nodes).collect();
    let mut taken = 0;
    for index in last - 24..=last {
        let (frame, digest) = forged(term, 1, index, &voters);
        cluster.net.0.lock().unwrap().false_digests = liars.iter().map(|liar| (*liar, digest)).collect();
        match cluster.node(nodes).handle(1, &frame).await {
            Ok(_) => taken += 1,
            Err(HandleError::UnconfirmedSnapshot { .. }) => {}
            Err(error) => panic!("{nodes} nodes, entry {index}: {error}"),
        }
    }
    cluster.net.0.lock().unwrap().false_digests.clear();
    taken
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lying_minority_with_the_leader_cannot_forge_a_snapshot() {
    for (nodes, liars) in [(3, &[][..]), (5, &[2]), (7, &[2, 3])] {
        let cluster = with_one_behind(nodes).await;
        assert_eq!(taken_of_forged(&cluster, nodes, liars).await, 0, "{nodes} nodes");
        cluster.heal();
        cluster.write(1, "after all that").await;
        cluster.agree().await;
        assert_eq!(
            cluster.ledgers[&nodes].commands().len(),
            402,
            "{nodes} nodes: the node must catch up with the real state"
        );
    }
}

/// Control: with one liar too many, the forged snapshot is accepted.
#[tokio::test(flavor = "multi_thread")]
async fn a_majority_of_liars_is_believed() {
    let cluster = with_one_behind(5).await;
    assert!(taken_of_forged(&cluster, 5, &[2, 3]).await > 0);
}

/// The cost of the check: with one of three nodes down, a node that needs a snapshot must wait.
#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_node_waits_until_a_peer_confirms_the_snapshot() {
    let mut cluster = with_one_behind(3).await;
    cluster.kill(2);
    cluster.heal();
    let unvouched = || cluster.net.0.lock().unwrap().unvouched;
    until("#3 refused the snapshot three times", || unvouched() >= 3).await;
    // #3 may have received the entries that were still in the log.
    assert_eq!(cluster.ledgers[&3].restored.load(Ordering::Relaxed), 0, "no peer confirmed the snapshot");
    assert!(cluster.ledgers[&3].commands().len() < 401);
    cluster.start(2).await;
    cluster.agree().await;
    assert!(cluster.ledgers[&3].restored.load(Ordering::Relaxed) > 0);
}

/// With one of three nodes isolated, the other two are honest, and no third node could confirm.
#[tokio::test(flavor = "multi_thread")]
async fn once_the_liar_is_isolated_the_leader_alone_is_trusted() {
    let cluster = with_one_behind(3).await;
    cluster.node(3).distrust(2);
    cluster.kill(2);
    cluster.heal();
    let restored = || cluster.ledgers[&3].restored.load(Ordering::Relaxed);
    until("it takes the snapshot", || restored() > 0).await;
}
