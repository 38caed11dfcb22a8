//! Converts a log event to a span.

use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom, SystemRandom};
use serde_json::{Value, json};
use std::fmt::{Debug, Write};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use stead_node::log_events;
use tracing::Level;
use tracing::field::{Field, Visit};

pub(super) const NAME: &str = "event";
const TOOK: &str = "took_us";
const MESSAGE: &str = "message";
/// Fields that are never exported: the operator's fence command may contain a secret.
const PRIVATE: &[&str] = &["command"];
/// `SPAN_KIND_INTERNAL` and `STATUS_CODE_ERROR` of the protocol.
const INTERNAL: u8 = 1;
const ERROR: u8 = 2;

/// The mesh ID in hexadecimal. It separates the traces of two meshes that share a collector and have equal
/// epochs.
#[derive(Clone, Debug)]
pub(super) struct Mesh(pub(super) String);

/// The fields of a log event.
#[derive(Debug, Default)]
pub(super) struct Line {
    name: Option<String>,
    took: Duration,
    message: String,
    fields: Vec<(&'static str, Value)>,
}

#[derive(Clone, Debug)]
pub(super) struct Span {
    trace: [u8; 16],
    id: [u8; 8],
    name: String,
    end: SystemTime,
    took: Duration,
    message: String,
    fields: Vec<(&'static str, Value)>,
    is_error: bool,
}

impl Line {
    /// The span that ends now, if the line has a name.
    pub(super) fn into_span(self, mesh: &Mesh, level: Level, now: SystemTime) -> Option<Span> {
        let trace = self.trace(mesh).unwrap_or_else(random);
        let Self { name, took, message, fields } = self;
        let is_error = level <= Level::WARN;
        Some(Span { trace, id: random(), name: name?, end: now, took, message, fields, is_error })
    }

    /// The trace ID that all nodes derive for the same event; `None` if only this node is involved.
    fn trace(&self, mesh: &Mesh) -> Option<[u8; 16]> {
        let shared = log_events::shared_fields(self.name.as_ref()?);
        let mut text = mesh.0.clone();
        for key in shared {
            let (_, value) = self.fields.iter().find(|(field, _)| field == key)?;
            text += &format!("\n{key}={value}");
        }
        let digest = digest(&SHA256, text.as_bytes());
        digest.as_ref().first_chunk().copied().filter(|_| !shared.is_empty())
    }

    fn take(&mut self, field: &Field, value: Value) {
        if !PRIVATE.contains(&field.name()) {
            self.fields.push((field.name(), value));
        }
    }
}

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        let text = format!("{value:?}");
        match field.name() {
            NAME => self.name = Some(text),
            MESSAGE => self.message = text,
            _ => self.take(field, json!({ "stringValue": text })),
        }
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.take(field, json!({ "stringValue": value }));
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.take(field, json!({ "boolValue": value }));
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.take(field, json!({ "intValue": value.to_string() }));
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        match field.name() {
            TOOK => self.took = Duration::from_micros(value),
            _ => self.take(field, json!({ "intValue": value.to_string() })),
        }
    }
}

impl Span {
    /// OTLP JSON: IDs in hexadecimal, 64-bit numbers as strings.
    pub(super) fn to_json(&self) -> Value {
        let ns = |at: SystemTime| at.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos().to_string();
        let attribute =
            |(key, value): &(&str, Value)| json!({ "key": format!("stead.{key}"), "value": value });
        let mut attributes: Vec<Value> = self.fields.iter().map(attribute).collect();
        attributes.push(attribute(&(MESSAGE, json!({ "stringValue": self.message }))));
        let status =
            if self.is_error { json!({ "code": ERROR, "message": self.message }) } else { json!({}) };
        json!({
            "traceId": hex(&self.trace),
            "spanId": hex(&self.id),
            "name": self.name,
            "kind": INTERNAL,
            "startTimeUnixNano": ns(self.end.checked_sub(self.took).unwrap_or(self.end)),
            "endTimeUnixNano": ns(self.end),
            "attributes": attributes,
            "status": status,
        })
    }
}

fn random<const N: usize>() -> [u8; N] {
    let mut id = [0; N];
    SystemRandom::new().fill(&mut id).expect("the kernel has random numbers once the agent runs");
    id
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").expect("writing to a String cannot fail");
        text
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{Arc, Mutex};
    use tracing_subscriber::layer::{Context, SubscriberExt};
    use tracing_subscriber::{Layer, Registry};

    /// Collects the spans of a node of a mesh.
    #[derive(Clone)]
    struct Node(&'static str, Arc<Mutex<Vec<Value>>>);

    impl Layer<Registry> for Node {
        fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, Registry>) {
            let mut line = Line::default();
            event.record(&mut line);
            let at = UNIX_EPOCH + Duration::from_secs(1);
            let span = line.into_span(&Mesh(self.0.into()), *event.metadata().level(), at);
            self.1.lock().unwrap().extend(span.map(|span| span.to_json()));
        }
    }

    fn spans(mesh: &'static str, log: impl FnOnce()) -> Vec<Value> {
        let node = Node(mesh, Arc::default());
        tracing::subscriber::with_default(tracing_subscriber::registry().with(node.clone()), log);
        let spans = node.1.lock().unwrap();
        spans.clone()
    }

    fn takeover(epoch: &str) {
        tracing::info!(event = %"endpoint-taken", endpoint = %"www", %epoch, took_us = 250_000_u64, "serving");
    }

    #[test]
    fn a_named_event_becomes_a_span_with_its_duration() {
        let spans = spans("m", || {
            takeover("20.1");
            tracing::info!("no name");
        });
        assert_eq!(spans.len(), 1, "{spans:?}");
        let mut span = spans[0].clone();
        assert_eq!(span["spanId"].take().as_str().unwrap().len(), 16);
        assert_eq!(span["traceId"].take().as_str().unwrap().len(), 32);
        let text = |key: &str, value: &str| json!({ "key": key, "value": { "stringValue": value } });
        let expected = json!({
            "traceId": null, "spanId": null, "name": "endpoint-taken", "kind": 1,
            "startTimeUnixNano": "750000000", "endTimeUnixNano": "1000000000", "status": {},
            "attributes":
                [text("stead.endpoint", "www"), text("stead.epoch", "20.1"), text("stead.message", "serving")],
        });
        assert_eq!(span, expected);
    }

    #[test]
    fn only_nodes_of_one_mesh_derive_the_same_trace_id() {
        let trace = |mesh, log: &dyn Fn()| spans(mesh, log)[0]["traceId"].clone();
        let agreed =
            || tracing::info!(event = %"endpoint-agreed", holder = 2, endpoint = %"www", epoch = %"20.1");
        let own = || tracing::info!(event = %"service-healthy", service = %"web");
        let taken = trace("m", &|| takeover("20.1"));
        assert_eq!(trace("m", &agreed), taken);
        assert_ne!(trace("m", &|| takeover("20.2")), taken);
        assert_ne!(trace("another", &|| takeover("20.1")), taken);
        assert_ne!(trace("m", &own), trace("m", &own));
    }

    #[test]
    fn a_warning_is_an_error_span_and_commands_are_not_exported() {
        let fenced =
            || tracing::warn!(event = %"node-fenced", node = 3, command = ?["off", "TOKEN"], "fencing");
        let spans = spans("m", fenced);
        assert_eq!(spans[0]["status"], json!({ "code": 2, "message": "fencing" }));
        assert!(!format!("{spans:?}").contains("TOKEN"), "{spans:?}");
    }
}
