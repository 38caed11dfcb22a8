//! The store's only writer: a thread, or a task if the disk is simulated.
//!
//! Votes, log entries and local metadata share one bounded, ordered queue. The writer takes the queued jobs,
//! writes them, syncs once, and then answers them all.
//!
//! **Invariant.** A [`Durability::Now`] job returns `Ok` only after a sync that covers it. On a full disk the
//! writer waits for space, because openraft never recovers from a failed write. Only a broken disk is an
//! error, and that error is permanent.

use crate::log_events;
use crate::storage::{Op, Space, Store, StoreError};
use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::sleep;

const QUEUE_MAX: usize = 256;
/// Jobs that one sync may cover.
const BATCH_MAX: usize = 64;
/// The retry interval on a full disk.
const RETRY_EVERY: Duration = Duration::from_millis(100);
/// The timeout for background writes.
const KEEP_DEADLINE: Duration = Duration::from_secs(5);

/// The disk's state as shown to the operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disk {
    Ok,
    /// New writes are refused until space is freed. Acknowledged writes are safe.
    Full,
    /// The disk or the store is broken, and the process must exit.
    Failed,
}

/// When a job counts as done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Durability {
    /// Once it is on the disk.
    Now,
    /// Once it is visible; the next sync covers it.
    Later,
}

enum Job {
    Write { ops: Vec<Op>, durability: Durability, done: oneshot::Sender<io::Result<()>> },
    Maintain,
    Stop,
}

/// A handle to the writer, which stops when the last handle is dropped.
#[derive(Clone)]
pub(super) struct Flusher {
    jobs: mpsc::Sender<Job>,
    disk: watch::Receiver<Disk>,
}

impl Flusher {
    /// Starts the writer and returns its thread, if it has one.
    pub(super) fn start(store: Arc<dyn Store>) -> io::Result<(Self, Option<JoinHandle<()>>)> {
        let (jobs, queue) = mpsc::channel(QUEUE_MAX);
        let (report, disk) = watch::channel(Disk::Ok);
        let blocks = store.virtual_delay().is_none();
        let work = Worker { store, report }.run(queue);
        let thread = if blocks {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
            let thread = std::thread::Builder::new().name("stead-flusher".into());
            Some(thread.spawn(move || runtime.block_on(work))?)
        } else {
            tokio::spawn(work);
            None
        };
        Ok((Self { jobs, disk }, thread))
    }

    /// Writes `ops` in the order of the calls.
    pub(super) async fn write(&self, ops: Vec<Op>, durability: Durability) -> io::Result<()> {
        let (done, answer) = oneshot::channel();
        let stopped = || io::Error::other("the store was closed");
        self.jobs.send(Job::Write { ops, durability, done }).await.map_err(|_| stopped())?;
        answer.await.map_err(|_| stopped())?
    }

    /// Writes non-essential data in the background. `what` names the data in the log.
    pub(super) fn keep(&self, op: Op, what: &'static str) {
        let flusher = self.clone();
        tokio::spawn(async move {
            let written = tokio::time::timeout(KEEP_DEADLINE, flusher.write(vec![op], Durability::Now)).await;
            if !matches!(written, Ok(Ok(()))) {
                tracing::warn!(what, "cannot write to the store");
            }
        });
    }

    /// Restores the reserve file and updates the disk's state. Does nothing if the queue is full.
    pub(super) fn maintain(&self) {
        let _ = self.jobs.try_send(Job::Maintain);
    }

    /// Stops the writer after the queued jobs; later writes fail.
    pub(super) async fn stop(&self) {
        let _ = self.jobs.send(Job::Stop).await;
    }

    pub(super) fn disk(&self) -> watch::Receiver<Disk> {
        self.disk.clone()
    }
}

struct Worker {
    store: Arc<dyn Store>,
    report: watch::Sender<Disk>,
}

impl Worker {
    async fn run(self, mut queue: mpsc::Receiver<Job>) {
        while let Some(first) = queue.recv().await {
            let mut batch = vec![first];
            while batch.len() < BATCH_MAX
                && let Ok(job) = queue.try_recv()
            {
                batch.push(job);
            }
            self.perform(batch, &mut queue).await;
        }
        if *self.report.borrow() != Disk::Failed {
            let _ = self.store.sync();
        }
    }

    async fn perform(&self, batch: Vec<Job>, queue: &mut mpsc::Receiver<Job>) {
        let (mut ops, mut durability, mut waiting) = (Vec::new(), Durability::Later, Vec::new());
        for job in batch {
            match job {
                Job::Maintain => self.maintain(),
                Job::Stop => queue.close(),
                Job::Write { ops: more, durability: wanted, done } => {
                    ops.extend(more);
                    waiting.push(done);
                    if wanted == Durability::Now {
                        durability = Durability::Now;
                    }
                }
            }
        }
        let result = self.persist(&ops, durability, queue).await;
        for done in waiting {
            let copy = result.as_ref().copied().map_err(|error| io::Error::other(error.to_string()));
            let _ = done.send(copy);
        }
    }

    async fn persist(
        &self,
        ops: &[Op],
        durability: Durability,
        queue: &mpsc::Receiver<Job>,
    ) -> Result<(), StoreError> {
        if ops.is_empty() {
            return Ok(());
        }
        if *self.report.borrow() == Disk::Failed {
            return Err(failed_before());
        }
        let written = self.retry_while_full(queue, || self.store.write(ops)).await;
        let result = match (written, durability) {
            (Ok(()), Durability::Now) => {
                if let Some(delay) = self.store.virtual_delay() {
                    sleep(delay).await;
                }
                self.retry_while_full(queue, || self.store.sync()).await
            }
            (written, Durability::Now | Durability::Later) => written,
        };
        if let Err(error) = &result
            && !error.is_full()
        {
            tracing::error!(%error, "the store has failed: check the disk, then restart the agent");
            self.report.send_replace(Disk::Failed);
        }
        result
    }

    /// Retries `work` while the disk is full, until the queue is closed.
    async fn retry_while_full(
        &self,
        queue: &mpsc::Receiver<Job>,
        work: impl Fn() -> Result<(), StoreError> + Send,
    ) -> Result<(), StoreError> {
        loop {
            match work() {
                Err(error) if error.is_full() && !queue.is_closed() => {
                    self.set(Disk::Full);
                    sleep(RETRY_EVERY).await;
                }
                other => return other,
            }
        }
    }

    fn maintain(&self) {
        self.store.maintain();
        self.set(match self.store.space(0) {
            Space::Ok => Disk::Ok,
            Space::Full => Disk::Full,
        });
    }

    fn set(&self, now: Disk) {
        self.report.send_if_modified(|disk| {
            let changes = *disk != now && *disk != Disk::Failed;
            if changes {
                match now {
                    Disk::Full => {
                        tracing::warn!(
                            event = %log_events::DISK_FULL,
                            "the disk is full: new writes are refused until you free some space"
                        )
                    }
                    Disk::Ok | Disk::Failed => tracing::info!(
                        event = %log_events::DISK_OK,
                        "the disk has space again"
                    ),
                }
                *disk = now;
            }
            changes
        });
    }
}

fn failed_before() -> StoreError {
    StoreError::Io {
        what: "write after an earlier failure",
        path: "store".into(),
        source: io::Error::other("see the log"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::{SimDisk, Tree};

    fn put(value: u8) -> Vec<Op> {
        vec![Op::Put(Tree::Meta, b"key".to_vec(), vec![value])]
    }

    #[tokio::test]
    async fn an_answer_comes_after_the_sync() {
        let disk = SimDisk::default();
        let (flusher, _thread) = Flusher::start(Arc::new(disk.open())).unwrap();
        flusher.write(put(1), Durability::Later).await.unwrap();
        assert_eq!(disk.unsynced(), 1);
        flusher.write(put(2), Durability::Now).await.unwrap();
        assert_eq!(disk.unsynced(), 0);
        disk.crash(0);
        assert_eq!(disk.open().get(Tree::Meta, b"key").unwrap(), Some(vec![2]));
    }

    #[tokio::test]
    async fn a_full_disk_delays_writes_and_fails_none() {
        let disk = SimDisk::default();
        let (flusher, _thread) = Flusher::start(Arc::new(disk.open())).unwrap();
        disk.set_full(Space::Full);
        let mut state = flusher.disk();
        let write = tokio::spawn({
            let flusher = flusher.clone();
            async move { flusher.write(put(1), Durability::Now).await }
        });
        state.wait_for(|disk| *disk == Disk::Full).await.unwrap();
        disk.set_full(Space::Ok);
        write.await.unwrap().unwrap();
        flusher.maintain();
        state.wait_for(|disk| *disk == Disk::Ok).await.unwrap();
    }

    #[tokio::test]
    async fn a_broken_disk_is_reported_for_ever() {
        let disk = SimDisk::default();
        let (flusher, _thread) = Flusher::start(Arc::new(disk.open())).unwrap();
        disk.crash(0);
        assert!(flusher.write(put(1), Durability::Now).await.is_err());
        assert!(flusher.write(put(1), Durability::Later).await.is_err());
        assert_eq!(*flusher.disk().borrow(), Disk::Failed);
    }
}
