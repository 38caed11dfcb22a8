//! Traces for an OpenTelemetry collector: each line of the log that has a name that stays (`stead_node::happening`) is a span, as long
//! as the line says that it took.
//!
//! Nothing is asked of the code that logs, and nothing of the wire: which trace a span belongs to is computed from what all nodes
//! know of the same takeover, order or isolation.
//!
//! **Invariant.** Who logs never waits for a collector: there is a bounded queue, and a thread of its own behind it. What finds
//! no room is dropped and counted.
//!
//! Deliberately absent: the OpenTelemetry SDK. It would be ten more crates, among them a third generator of random numbers, for a
//! context that is passed from call to call, which nothing here has; what is left of it is one JSON document (`collector`).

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
use stead_node::config::Config;
use stead_proto::genesis::Genesis;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::layer::Context;
use tracing_subscriber::{Layer, Registry};

/// Spans that may wait for the thread, which may wait for the collector.
const SPANS_MAX: usize = 1_024;
/// How long the end of an agent, which holds nothing any more, may wait for its collector.
const FINISH_WITHIN: Duration = Duration::from_secs(2);

/// The way to the collector.
#[derive(Clone)]
pub(super) struct Traces {
    queue: SyncSender<Message>,
    dropped: Arc<AtomicU64>,
    mesh: Mesh,
}

impl Traces {
    /// Nothing if no collector is configured.
    pub(super) fn start(config: &Config) -> Result<Option<Self>, Failure> {
        let Some(url) = &config.traces else { return Ok(None) };
        // An agent without a genesis says so by itself in a moment.
        let genesis = std::fs::read(&config.genesis_file).ok().and_then(|bytes| Genesis::decode(&bytes).ok());
        let mesh = genesis.and_then(|genesis| genesis.cluster().ok()).map(|id| id.to_string());
        let mesh = Mesh(mesh.unwrap_or_default());
        let (queue, spans) = sync_channel(SPANS_MAX);
        let dropped = Arc::new(AtomicU64::new(0));
        let collector = Collector::new(url, config.name.as_str(), &mesh, dropped.clone());
        std::thread::Builder::new()
            .name("stead-traces".into())
            .spawn(move || collector.run(&spans))
            .map_err(|error| Failure::Failed(format!("no thread for the traces: {error}")))?;
        Ok(Some(Self { queue, dropped, mesh }))
    }

    /// What listens to the log, whatever `STEAD_LOG` says.
    pub(super) fn layer(&self) -> Box<dyn Layer<Registry> + Send + Sync> {
        let named = |line: &Metadata<'_>| line.is_event() && line.fields().field(span::NAME).is_some();
        self.clone().with_filter(filter_fn(named).with_max_level_hint(Level::INFO)).boxed()
    }

    /// Sends what is left, if that can be done soon.
    pub(super) fn finish(&self) {
        let (done, is_done) = sync_channel(1);
        if self.queue.try_send(Message::Finish(done)).is_ok() {
            // What could not be sent by then is lost, and nobody is there to do anything about it.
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
