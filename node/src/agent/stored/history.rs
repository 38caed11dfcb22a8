//! Keeps this node's history in memory, and saves it to a file once a minute.
//!
//! The file is replaced without a sync: no decision depends on it, so a power cut may lose the last minute.
//! If it is unreadable, a warning is logged and the history starts empty.

use std::fs;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use stead_proto::time::Span;

use stead_proto::codec;
use stead_proto::history::{History, HistorySample, Series};
use stead_proto::limits::HISTORY_BYTES_MAX;

use crate::base::{clock, replace};

const WRITE_EVERY: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
pub(crate) struct HistoryFile {
    history: Arc<Mutex<History>>,
    file: PathBuf,
    /// From the end of the saved history to the start of this agent.
    absent_unix_ms: Range<u64>,
}

impl HistoryFile {
    /// Loads the history from `file`.
    pub(crate) fn open(file: PathBuf) -> Self {
        let history = match read(&file) {
            Ok(history) => history.unwrap_or_default(),
            Err(error) => {
                tracing::warn!(file = %file.display(), %error, "cannot read the history for reports; it starts again");
                History::default()
            }
        };
        let now_unix_ms = clock::unix_ms();
        let absent_unix_ms = history.end_unix_ms().unwrap_or(now_unix_ms)..now_unix_ms;
        Self { history: Arc::new(Mutex::new(history)), file, absent_unix_ms }
    }

    /// For how long the agent did not run before this start.
    pub(crate) const fn absence(&self) -> Span {
        Span::from_ms(self.absent_unix_ms.end.saturating_sub(self.absent_unix_ms.start))
    }

    pub(crate) fn add(&self, sample: &HistorySample) {
        let mut history = self.history.lock().unwrap_or_else(PoisonError::into_inner);
        let now_unix_ms = clock::unix_ms();
        if !sample.down_before_start.is_empty() {
            history.add_outage(self.absent_unix_ms.clone(), &sample.down_before_start);
            // This first sample has all downtime since the start, but covers only its own span.
            let waited_unix_ms = self.absent_unix_ms.end..now_unix_ms.saturating_sub(sample.span_ms.into());
            history.add_outage(waited_unix_ms, &[]);
        }
        history.add(now_unix_ms, sample);
    }

    pub(crate) fn since(&self, since_unix_ms: u64) -> Series {
        self.history.lock().unwrap_or_else(PoisonError::into_inner).since(since_unix_ms, clock::unix_ms())
    }

    /// Saves the history periodically. Never returns.
    pub(crate) async fn keep(self) {
        loop {
            tokio::time::sleep(WRITE_EVERY).await;
            let history_file = self.clone();
            let _ = tokio::task::spawn_blocking(move || history_file.write()).await;
        }
    }

    pub(crate) fn write(&self) {
        let history = self.history.lock().unwrap_or_else(PoisonError::into_inner);
        let bytes = codec::encode(&*history, HISTORY_BYTES_MAX).map_err(io::Error::other);
        drop(history);
        if let Err(error) =
            bytes.and_then(|bytes| replace::file(&self.file, replace::PRIVATE, bytes.as_slice()))
        {
            tracing::warn!(file = %self.file.display(), %error, "cannot write the history for reports");
        }
    }
}

fn read(file: &PathBuf) -> io::Result<Option<History>> {
    match fs::metadata(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
        Ok(found) if found.len() > u64::try_from(HISTORY_BYTES_MAX).unwrap_or(u64::MAX) => {
            return Err(io::Error::other("it is too large"));
        }
        Ok(_) => {}
    }
    codec::decode(&fs::read(file)?, HISTORY_BYTES_MAX).map(Some).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_proto::history::NodeSeen;
    use stead_proto::id::{Name, NodeId};

    fn sample() -> HistorySample {
        let seen = NodeSeen { out: 4_000, inbound: 7, silent_ms: 0 };
        HistorySample { span_ms: 1_000, nodes: vec![(NodeId(3), seen)], ..HistorySample::default() }
    }

    #[test]
    fn the_history_survives_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("history");
        let before = HistoryFile::open(file.clone());
        before.add(&sample());
        before.write();
        let after = HistoryFile::open(file);
        let since = clock::unix_ms() - 60_000;
        assert_eq!(after.since(since), before.since(since));
        assert_eq!(after.since(since).stretches[0].nodes[&NodeId(3)].out, 4_000);
    }

    #[test]
    fn an_outage_is_covered_from_the_last_run_to_the_first_sample() {
        let directory = tempfile::tempdir().unwrap();
        let mut history_file = HistoryFile::open(directory.path().join("history"));
        let started = clock::unix_ms() - 60_000;
        history_file.absent_unix_ms = started - 30_000..started;
        let www: Name = "www".parse().unwrap();
        let (unserved_ms, down_before_start) = (vec![(www.clone(), 60_000)], vec![www.clone()]);
        history_file.add(&HistorySample { unserved_ms, down_before_start, ..sample() });
        let buckets = history_file.since(started - 30_000).stretches;
        let down_ms: u32 = buckets.iter().filter_map(|bucket| bucket.unserved_ms.get(&www)).sum();
        let seen_ms: u32 = buckets.iter().map(|bucket| bucket.seen_ms).sum();
        assert!(down_ms == 90_000 && seen_ms >= down_ms, "down for {down_ms} ms of {seen_ms}");
    }

    #[test]
    fn an_unreadable_file_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("history");
        for bytes in [&b""[..], b"steady as she goes", &[0xff; 64]] {
            fs::write(&file, bytes).unwrap();
            let history_file = HistoryFile::open(file.clone());
            history_file.add(&sample());
            history_file.write();
            assert_eq!(HistoryFile::open(file.clone()).since(0).stretches.len(), 1);
        }
    }
}
