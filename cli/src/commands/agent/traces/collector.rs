//! Exports spans as OTLP 1.x JSON over HTTP, which every collector accepts at `/v1/traces`.
//!
//! **Invariant.** After a temporary failure, a bounded number of spans is kept and retried, because the spans
//! of a network outage are the most useful ones.

use super::span::{Mesh, Span};
use super::variables;
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender};
use std::time::{Duration, Instant};
use stead_node::base::web;

const WITHIN: Duration = Duration::from_secs(10);
/// How long to wait for related spans before sending a batch.
const BATCH_DELAY: Duration = Duration::from_secs(1);
/// Delay after a temporary failure.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// Unsent spans, about 500 bytes each.
const KEPT_MAX: usize = 1_024;

pub(super) enum Message {
    Span(Span),
    /// Flush, acknowledge, and stop.
    Finish(SyncSender<()>),
}

pub(super) struct Collector {
    url: String,
    headers: Vec<(String, String)>,
    resource: Value,
    kept: Vec<Value>,
    dropped: Arc<AtomicU64>,
    fails: bool,
}

impl Collector {
    pub(super) fn new(url: &str, node: &str, mesh: &Mesh, dropped: Arc<AtomicU64>) -> Self {
        let resource = variables::resource(&[
            ("service.name", "stead"),
            ("service.version", env!("CARGO_PKG_VERSION")),
            ("service.instance.id", node),
            ("stead.mesh", &mesh.0),
        ]);
        let (url, headers) = (format!("{url}/v1/traces"), variables::headers());
        Self { url, headers, resource, kept: Vec::new(), dropped, fails: false }
    }

    /// Sends batches until [`Message::Finish`].
    pub(super) fn run(mut self, queue: &Receiver<Message>) {
        let mut next: Option<Instant> = None;
        loop {
            if next.is_some_and(|at| at <= Instant::now()) {
                self.send();
                next = (!self.kept.is_empty()).then(|| Instant::now() + RETRY_AFTER);
            }
            // With nothing to send, wake only for a message.
            let wait = next.map_or(Duration::MAX, |at| at.saturating_duration_since(Instant::now()));
            match queue.recv_timeout(wait) {
                Ok(Message::Span(span)) => {
                    self.keep(&span);
                    next.get_or_insert_with(|| Instant::now() + BATCH_DELAY);
                }
                Ok(Message::Finish(done)) => {
                    self.send();
                    // The caller may have timed out.
                    let _ = done.send(());
                    return;
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn keep(&mut self, span: &Span) {
        if self.kept.len() < KEPT_MAX {
            self.kept.push(span.to_json());
        } else {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn send(&mut self) {
        if self.kept.is_empty() {
            return;
        }
        let ended = self.post();
        match &ended {
            Ok(()) => self.kept.clear(),
            Err(ExportError { permanent: true, .. }) => {
                let lost = u64::try_from(self.kept.len()).unwrap_or(u64::MAX);
                self.dropped.fetch_add(lost, Ordering::Relaxed);
                self.kept.clear();
            }
            Err(ExportError { permanent: false, .. }) => {}
        }
        self.log_transition(ended.err());
    }

    /// Logs only the start and the end of a failure, because a collector may be down for weeks.
    fn log_transition(&mut self, refusal: Option<ExportError>) {
        let failed_before = std::mem::replace(&mut self.fails, refusal.is_some());
        match refusal {
            Some(ExportError { why, .. }) if !failed_before => {
                tracing::warn!(
                    why,
                    "cannot send traces. Check the URL under [traces] in agent.toml, and that the \
                     collector listens there"
                );
            }
            None if failed_before => {
                let dropped = self.dropped.swap(0, Ordering::Relaxed);
                tracing::info!(dropped, "the collector accepts traces again");
            }
            Some(_) | None => {}
        }
    }

    fn post(&self) -> Result<(), ExportError> {
        let scope = json!({ "name": "stead", "version": env!("CARGO_PKG_VERSION") });
        let spans = json!([{ "scope": scope, "spans": self.kept }]);
        let body = json!({ "resourceSpans": [{ "resource": self.resource, "scopeSpans": spans }] });
        let mut request = web::client(WITHIN).post(&self.url).header("Content-Type", "application/json");
        for (name, value) in &self.headers {
            request = request.header(name, value);
        }
        let answer = request.send(body.to_string());
        let status =
            answer.map_err(|error| ExportError { why: web::reason(&error), permanent: false })?.status();
        if status.is_success() {
            return Ok(());
        }
        // The OTLP specification allows a retry only for these codes.
        let permanent = !matches!(status.as_u16(), 429 | 502 | 503 | 504);
        Err(ExportError { why: format!("it answered {status}"), permanent })
    }
}

struct ExportError {
    why: String,
    permanent: bool,
}
