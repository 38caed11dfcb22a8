//! A queue in front of the log, so that a slow log reader cannot stall the agent.
//!
//! **Invariant.** Logging never blocks. Lines that do not fit are dropped, and their number is logged later.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::thread;
use std::time::Duration;

const LINES_MAX: usize = 4_096;
/// Timeout for flushing the queue at exit.
const FLUSH_WITHIN: Duration = Duration::from_secs(1);

/// Each write is one line. Clones share the queue.
#[derive(Clone)]
pub(super) struct LogQueue {
    entries: SyncSender<Entry>,
    dropped: Arc<AtomicU64>,
}

enum Entry {
    Line(Vec<u8>),
    /// Acknowledged when all earlier lines are written.
    Done(SyncSender<()>),
}

impl LogQueue {
    /// Writes to `log`, on a thread of its own.
    pub(super) fn start(log: impl Write + Send + 'static) -> io::Result<Self> {
        let (entries, waiting) = sync_channel(LINES_MAX);
        let dropped = Arc::new(AtomicU64::new(0));
        let counter = dropped.clone();
        thread::Builder::new().name("stead-log".into()).spawn(move || write_out(log, &waiting, &counter))?;
        Ok(Self { entries, dropped })
    }

    /// Flushes the queue, with a timeout.
    pub(super) fn finish(&self) {
        let (done, written) = sync_channel(1);
        if self.entries.try_send(Entry::Done(done)).is_ok() {
            let _ = written.recv_timeout(FLUSH_WITHIN);
        }
    }
}

impl Write for LogQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.entries.try_send(Entry::Line(line.to_vec())).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Runs until the last writer is dropped.
fn write_out(mut log: impl Write, waiting: &Receiver<Entry>, dropped: &AtomicU64) {
    loop {
        let next = match waiting.try_recv() {
            Err(TryRecvError::Empty) => {
                let lines = dropped.swap(0, Ordering::Relaxed);
                if lines > 0 {
                    tracing::warn!(
                        lines,
                        "log lines were dropped, because the program that reads the log was too slow"
                    );
                }
                waiting.recv().ok()
            }
            next => next.ok(),
        };
        match next {
            // A failure to write the log cannot be reported anywhere.
            Some(Entry::Line(line)) => drop(log.write_all(&line)),
            Some(Entry::Done(done)) => drop(done.send(())),
            None => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::fd::OwnedFd;
    use std::os::unix::net::UnixStream;
    use std::process::{Command, Stdio};

    #[test]
    fn an_unread_log_never_blocks_and_resumes_when_read() {
        let (log, reader) = UnixStream::pair().unwrap();
        let mut queue = LogQueue::start(log).unwrap();
        let line = [[b'x'; 199].as_slice(), b"\n"].concat();
        let lines = 100_000_u64;
        for _ in 0..lines {
            queue.write_all(&line).unwrap();
        }
        let dropped = queue.dropped.load(Ordering::Relaxed);
        assert!(dropped > 0, "lines are dropped while the log is not read");
        let counted =
            Command::new("wc").arg("-l").stdin(OwnedFd::from(reader)).stdout(Stdio::piped()).spawn();
        queue.finish();
        drop(queue);
        let said = counted.unwrap().wait_with_output().unwrap().stdout;
        let read: u64 = String::from_utf8(said).unwrap().trim().parse().unwrap();
        assert_eq!(read + dropped, lines);
    }
}
