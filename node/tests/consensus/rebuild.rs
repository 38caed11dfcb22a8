//! Rebuilding a node whose state has diverged.

use super::*;
use stead_node::consensus::ReloadError;

/// A command that forces a checkpoint.
pub(super) const MARK: &[u8] = b"whose state is it?";

/// Three nodes with `writes` commands. Node 3 lacks one of them and has an extra one.
async fn with_one_diverged(writes: usize) -> Cluster {
    let cluster = Cluster::of(3, SMALL).await;
    cluster.elect(1).await;
    for i in 0..writes {
        cluster.write(1, &format!("write {i}")).await;
    }
    cluster.agree().await;
    {
        let mut commands = cluster.ledgers[&3].commands.lock().unwrap();
        commands.remove(1);
        commands.insert(0, b"an order that nobody gave".to_vec());
    }
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebuilt_state_matches_the_peers_and_survives_a_restart() {
    // Before the first checkpoint, soon after one, and with a purged log.
    for writes in [5, 14, 200] {
        let mut cluster = with_one_diverged(writes).await;
        cluster.node(3).reload_state().await.unwrap();
        cluster.agree().await;
        cluster.write(1, "after all that").await;
        cluster.agree().await;
        cluster.kill(3);
        cluster.start(3).await;
        cluster.agree().await;
        assert_eq!(cluster.ledgers[&3].commands().len(), writes + 1);
    }
}

/// A checkpoint taken after the divergence contains it.
#[tokio::test(flavor = "multi_thread")]
async fn a_diverged_checkpoint_is_not_used() {
    let cluster = with_one_diverged(5).await;
    for i in 0..40 {
        cluster.write(1, &format!("later {i}")).await;
    }
    until("all nodes applied the writes", || cluster.ledgers.values().all(|one| one.commands().len() == 45))
        .await;
    cluster.node(3).reload_state().await.unwrap();
    cluster.agree().await;
}

/// A leader can make logs differ by sending each follower different entries.
#[tokio::test(flavor = "multi_thread")]
async fn a_rebuild_ignores_the_log_before_a_forced_checkpoint() {
    let cluster = with_one_diverged(20).await;
    cluster.write(1, std::str::from_utf8(MARK).unwrap()).await;
    until("all nodes applied the writes", || cluster.ledgers.values().all(|one| one.commands().len() == 21))
        .await;
    let from = cluster.node(3).reload_state().await.unwrap();
    let (_, last) = cluster.node(3).status().last_log.unwrap();
    assert_eq!(from, last, "no entry before the checkpoint is replayed");
    cluster.agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebuild_in_a_mesh_of_three_needs_both_peers() {
    let cluster = with_one_diverged(40).await;
    cluster.kill(2);
    let before = cluster.ledgers[&3].commands();
    let refused = cluster.node(3).reload_state().await;
    std::assert_matches!(
        refused,
        Err(ReloadError::Unvouched(HandleError::UnconfirmedSnapshot { given: 1, needed: 2, .. }))
    );
    assert_eq!(cluster.ledgers[&3].commands(), before);
}
