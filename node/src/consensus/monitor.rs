//! A background task that publishes status changes, compacts the log and checks disk space.

use super::Compaction;
use super::flusher::{Disk, Flusher};
use super::machine::Raft;
use super::status::{Source, Status};
use super::terms::Terms;
use openraft::rt::WatchReceiver as _;
use std::sync::Arc;
use std::time::Duration;
use stead_proto::time::Span;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::MissedTickBehavior;

/// The interval between disk checks.
const DISK_CHECK_EVERY: Duration = Duration::from_millis(500);
/// This node counts as leader if a majority answered within this time.
const CONTACT_AGE_MAX: Span = Span::from_ms(1_000);

/// Bytes appended to the log.
#[derive(Debug, Default)]
struct Growth {
    since_snapshot: u64,
    since_purge: u64,
}

/// Starts the task; it ends with consensus.
pub(super) fn start(
    raft: Raft,
    source: Source,
    terms: Arc<Terms>,
    flusher: Flusher,
    compaction: Compaction,
) -> (watch::Receiver<Status>, JoinHandle<()>) {
    let (announce, changes) = watch::channel(source.stable_status());
    let task = tokio::spawn(run(raft, source, terms, flusher, compaction, announce));
    (changes, task)
}

async fn run(
    raft: Raft,
    mut source: Source,
    terms: Arc<Terms>,
    flusher: Flusher,
    compaction: Compaction,
    announce: watch::Sender<Status>,
) {
    let mut growth = Growth::default();
    let mut disk_check = tokio::time::interval(DISK_CHECK_EVERY);
    disk_check.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            changed = source.metrics.changed() => if changed.is_err() { return },
            changed = source.disk.changed() => if changed.is_err() { return },
            _ = disk_check.tick() => flusher.maintain(),
        }
        let now = source.stable_status();
        if source.contact_age().is_some_and(|age| age < CONTACT_AGE_MAX) {
            terms.led(now.term);
        }
        announce.send_if_modified(|before| {
            let changes = *before != now;
            if changes {
                *before = now.clone();
            }
            changes
        });
        if now.disk != Disk::Failed {
            compact(&raft, &source, &mut growth, compaction).await;
        }
    }
}

/// Compacts by size. openraft itself compacts by entry count.
async fn compact(raft: &Raft, source: &Source, growth: &mut Growth, compaction: Compaction) {
    let appended = source.log.take_appended_bytes();
    growth.since_snapshot = growth.since_snapshot.saturating_add(appended);
    growth.since_purge = growth.since_purge.saturating_add(appended);
    if growth.since_snapshot > compaction.bytes {
        growth.since_snapshot = 0;
        let _ = raft.trigger().snapshot().await;
    }
    let snapshot = source.metrics.borrow_watched().snapshot.map(|id| id.index);
    if let Some(upto) = snapshot
        && growth.since_purge > compaction.log_bytes_max
    {
        growth.since_purge = 0;
        let _ = raft.trigger().purge_log(upto).await;
    }
}
