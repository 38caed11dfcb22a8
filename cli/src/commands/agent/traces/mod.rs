//! OpenTelemetry traces: each named log event ([`stead_node::log_events`]) becomes a span with the duration
//! that it logs.
//!
//! No trace context is passed in code or on the wire. The trace ID is derived from fields that all nodes log
//! for the same takeover, operator command or isolation.
//!
//! **Invariant.** Logging never waits for the collector: a separate thread reads a bounded queue. Spans that
//! do not fit are dropped and counted.
//!
//! Deliberately absent: the OpenTelemetry SDK. It would add ten crates, including a third random number
//! generator, for context propagation that stead does not use. The rest is one JSON document (`collector`).

mod collector;
mod span;
mod variables;

use crate::exit::Failure;
use collector::{Collector, Message};
use span::{Line, Mesh, Span};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::{Duration, SystemTime};
use stead_node::base::config::Config;
use stead_proto::genesis::Genesis;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::layer::Context;
use tracing_subscriber::{Layer, Registry};

/// Capacity of the queue to the exporter thread.
const SPANS_MAX: usize = 1_024;
/// Timeout for the flush at exit. The agent has released its endpoints by then.
const FINISH_WITHIN: Duration = Duration::from_secs(2);

/// A handle to the exporter thread.
#[derive(Clone)]
pub(super) struct Traces {
    queue: SyncSender<Message>,
    dropped: Arc<AtomicU64>,
    mesh: Mesh,
}

impl Traces {
    /// Returns `None` if no collector is configured.
    pub(super) fn start(config: &Config) -> Result<Option<Self>, Failure> {
        let Some(url) = &config.traces else { return Ok(None) };
        // The agent reports a missing genesis itself when it starts.
        let genesis = std::fs::read(&config.genesis_file).ok().and_then(|bytes| Genesis::decode(&bytes).ok());
        let mesh = genesis.and_then(|genesis| genesis.cluster().ok()).map(|id| id.to_string());
        let mesh = Mesh(mesh.unwrap_or_default());
        let (queue, spans) = sync_channel(SPANS_MAX);
        let dropped = Arc::new(AtomicU64::new(0));
        let collector = Collector::new(url, config.name.as_str(), &mesh, dropped.clone());
        std::thread::Builder::new()
            .name("stead-traces".into())
            .spawn(move || collector.run(&spans))
            .map_err(|error| {
                Failure::Failed(format!("cannot start the thread that sends traces: {error}"))
            })?;
        Ok(Some(Self { queue, dropped, mesh }))
    }

    /// A layer that receives named events, regardless of `STEAD_LOG`.
    pub(super) fn layer(&self) -> Box<dyn Layer<Registry> + Send + Sync> {
        let named = |line: &Metadata<'_>| line.is_event() && line.fields().field(span::NAME).is_some();
        self.clone().with_filter(filter_fn(named).with_max_level_hint(Level::INFO)).boxed()
    }

    /// Flushes the queue, with a timeout.
    pub(super) fn finish(&self) {
        let (done, is_done) = sync_channel(1);
        if self.queue.try_send(Message::Finish(done)).is_ok() {
            // Spans that are still unsent after the timeout are lost.
            let _ = is_done.recv_timeout(FINISH_WITHIN);
        }
    }

    fn send(&self, span: Span) {
        if self.queue.try_send(Message::Span(span)).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl<S: Subscriber> Layer<S> for Traces {
    fn on_event(&self, event: &Event<'_>, _context: Context<'_, S>) {
        let mut line = Line::default();
        event.record(&mut line);
        if let Some(span) = line.into_span(&self.mesh, *event.metadata().level(), SystemTime::now()) {
            self.send(span);
        }
    }
}
