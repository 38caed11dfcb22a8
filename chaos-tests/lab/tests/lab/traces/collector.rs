//! A collector: an HTTP server that reads OTLP in its JSON form, and keeps the spans.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use serde_json::Value;

/// A received span and its sender.
#[derive(Clone, Debug)]
pub(crate) struct Received {
    pub(crate) node: String,
    pub(crate) trace: String,
    pub(crate) name: String,
    pub(crate) took_ms: u64,
    pub(crate) says: Vec<(String, String)>,
}

impl Received {
    /// The value of an attribute.
    pub(crate) fn of(&self, key: &str) -> Option<&str> {
        value(&self.says, key)
    }
}

/// The spans received from all nodes.
pub(crate) type Spans = Arc<Mutex<Vec<Received>>>;

/// Serves `listener` until the process ends.
pub(crate) fn collect(listener: TcpListener) -> Spans {
    let spans = Spans::default();
    let kept = spans.clone();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let kept = kept.clone();
            std::thread::spawn(move || take(&stream.unwrap(), &kept));
        }
    });
    spans
}

/// Handles one request, which is incomplete if its agent was killed.
fn take(mut stream: &TcpStream, kept: &Spans) {
    let mut reader = BufReader::new(stream);
    let (mut head, mut length) = (String::new(), 0);
    while reader.read_line(&mut head).is_ok_and(|bytes| bytes > 2) {
        let last = head.lines().last().unwrap_or_default().to_ascii_lowercase();
        length = last.strip_prefix("content-length: ").map_or(length, |length| length.parse().unwrap());
    }
    let mut body = vec![0; length];
    if head.is_empty() || reader.read_exact(&mut body).is_err() {
        return;
    }
    assert!(head.starts_with("POST /v1/traces HTTP/1.1\r\n"), "{head}");
    assert!(head.to_ascii_lowercase().contains("content-type: application/json\r\n"), "{head}");
    let request: Value = serde_json::from_slice(&body).unwrap();
    kept.lock().unwrap().extend(spans(&request));
    let answer = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: 2\r\nConnection: close\r\n\r\n{}";
    // The client may have disconnected.
    let _ = stream.write_all(answer.as_bytes());
}

fn spans(request: &Value) -> Vec<Received> {
    let mut all = Vec::new();
    for of_node in request["resourceSpans"].as_array().unwrap() {
        let resource = texts(&of_node["resource"]["attributes"]);
        assert_eq!(value(&resource, "service.name"), Some("stead"));
        for span in of_node["scopeSpans"][0]["spans"].as_array().unwrap() {
            let text = |key: &str| span[key].as_str().unwrap().to_owned();
            let ns = |key: &str| text(key).parse::<u64>().unwrap();
            all.push(Received {
                node: value(&resource, "service.instance.id").unwrap().into(),
                trace: text("traceId"),
                name: text("name"),
                took_ms: (ns("endTimeUnixNano") - ns("startTimeUnixNano")) / 1_000_000,
                says: texts(&span["attributes"]),
            });
        }
    }
    all
}

fn texts(attributes: &Value) -> Vec<(String, String)> {
    let text = |pair: &Value| {
        let value = &pair["value"];
        let text = value["stringValue"].as_str().map_or_else(|| value.to_string(), str::to_owned);
        (pair["key"].as_str().unwrap().to_owned(), text)
    };
    attributes.as_array().unwrap().iter().map(text).collect()
}

fn value<'t>(texts: &'t [(String, String)], key: &str) -> Option<&'t str> {
    texts.iter().find(|(name, _)| name == key).map(|(_, text)| text.as_str())
}
