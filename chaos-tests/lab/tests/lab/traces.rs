//! Tracing: a collector receives the spans of all nodes in a takeover as one trace.
//!
//! Needs root.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "a test fails by panicking")]

mod collector;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::TcpListener;
use std::time::Duration;

use collector::{Received, Spans, collect};
use stead_deploy::lab::LabHost;
use stead_lab::bad_input::TestMesh;
use stead_proto::order::Act;
use stead_test_attribute::needs;

const STEAD: &str = env!("CARGO_BIN_EXE_stead_under_test");
/// The standard OTLP/HTTP port.
const PORT: u16 = 4318;
/// Covers an election and the delay of one second before spans are sent.
const DELIVERED_WITHIN: Duration = Duration::from_secs(30);

/// A mesh of three that sends its traces to the visitor's host.
fn scene() -> (TestMesh, Spans) {
    let mut scene = TestMesh::raise(STEAD, 3, &[]).unwrap();
    let ip = scene.stage.lab.ip4(LabHost::Visitor).to_string();
    let here = scene.stage.lab.namespace(LabHost::Visitor).unwrap();
    let spans = collect(here.run(|| TcpListener::bind((ip.as_str(), PORT)).unwrap()).unwrap());
    for i in 0..3 {
        let config = scene.home(i).unwrap().join("agent.toml");
        let text = fs::read_to_string(&config).unwrap();
        fs::write(&config, format!("{text}\n[traces]\notlp = \"http://{ip}:{PORT}\"\n")).unwrap();
        scene.stage.kill_agent(i).unwrap();
        scene.stage.start_agent(i).unwrap();
        scene.until_joined(&[0, 1, 2]).unwrap();
    }
    (scene, spans)
}

/// A trace that fits, with spans from at least two nodes.
fn shared(spans: &Spans, fits: impl Fn(&[Received]) -> bool) -> Option<Vec<Received>> {
    let mut traces = BTreeMap::<_, Vec<Received>>::new();
    for span in spans.lock().unwrap().iter() {
        traces.entry(span.trace.clone()).or_default().push(span.clone());
    }
    let nodes =
        |trace: &[Received]| trace.iter().map(|span| span.node.clone()).collect::<BTreeSet<_>>().len();
    traces.into_values().find(|trace| fits(trace) && nodes(trace) >= 2)
}

#[needs(root)]
#[test]
fn a_takeover_and_a_command_each_form_one_trace_across_nodes() {
    let (mut scene, spans) = scene();
    let leader = scene.stage.until("a leader", DELIVERED_WITHIN, |stage| stage.leader()).unwrap();
    scene.commit((leader + 1) % 3, &Act::TryNotices).unwrap();
    let is_order = |trace: &[Received]| trace.iter().any(|span| span.of("stead.act") == Some("try-notices"));
    let order =
        scene.stage.until("an order's trace", DELIVERED_WITHIN, |_| shared(&spans, is_order)).unwrap();
    assert!(order.iter().all(|span| span.name == "order-committed"), "{order:#?}");

    let holder = scene.stage.until_served().unwrap();
    let dead = scene.stage.players.get(holder).unwrap().name.to_string();
    scene.stage.kill_agent(holder).unwrap();
    // The restarts of the agents have caused takeovers too, in which the dead one may have taken part.
    let is_takeover = |trace: &[Received]| {
        trace.iter().all(|span| span.node != dead)
            && trace.iter().any(|span| span.name == "endpoint-taken" && span.took_ms > 0)
    };
    let takeover =
        scene.stage.until("a takeover's trace", DELIVERED_WITHIN, |_| shared(&spans, is_takeover)).unwrap();
    println!("{takeover:#?}");
    let taken = takeover.iter().find(|span| span.name == "endpoint-taken").unwrap();
    // The lease is 350 ms, and was renewed a moment before.
    assert!((200..5_000).contains(&taken.took_ms), "{taken:?}");
    assert!(takeover.iter().all(|span| span.of("stead.endpoint") == Some("www")), "{takeover:#?}");
    let elsewhere = takeover.iter().find(|span| span.node != taken.node).unwrap();
    assert_eq!(
        (elsewhere.name.as_str(), elsewhere.of("stead.epoch")),
        ("endpoint-agreed", taken.of("stead.epoch"))
    );
}
