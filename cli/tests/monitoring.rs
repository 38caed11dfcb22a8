//! Checks the metrics, the alerts and the Grafana dashboard with Prometheus' own tool.
//!
//! Needs `promtool` (Debian's package `prometheus` has it).
#![allow(clippy::panic, clippy::indexing_slicing, clippy::unwrap_used, reason = "a test fails by panicking")]

use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use stead_test_attribute::needs;

/// A unit test's snapshot that contains every metric.
const METRICS: &str =
    "src/commands/snapshots/stead__commands__metrics__tests__every_metric_of_a_busy_mesh.snap";

fn beside(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

fn monitoring(file: &str) -> PathBuf {
    beside("../deploy/monitoring").join(file)
}

fn metrics() -> String {
    let snapshot = fs::read_to_string(beside(METRICS)).unwrap();
    snapshot.splitn(3, "---\n").last().unwrap().into()
}

/// Runs promtool, if installed, and asserts that it succeeds.
fn promtool(arguments: &[&str], directory: &Path, input: &str) {
    let mut tool = Command::new("promtool");
    tool.args(arguments).current_dir(directory);
    tool.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut tool = tool.spawn().unwrap();
    tool.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let said = tool.wait_with_output().unwrap();
    let text = String::from_utf8_lossy(&said.stdout) + String::from_utf8_lossy(&said.stderr);
    assert!(said.status.success(), "promtool {arguments:?}: {text}");
}

/// The names of our metrics in a text.
fn named(text: &str) -> BTreeSet<&str> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    words.filter(|word| word.starts_with("stead_")).collect()
}

fn expressions(dashboard: &Value) -> Vec<&str> {
    let panels = dashboard["panels"].as_array().unwrap().iter();
    panels
        .flat_map(|panel| panel["targets"].as_array().unwrap())
        .map(|target| target["expr"].as_str().unwrap())
        .collect()
}

#[needs("promtool")]
#[test]
fn promtool_accepts_the_metrics() {
    promtool(&["check", "metrics"], Path::new("/"), &metrics());
}

#[needs("promtool")]
#[test]
fn the_alerts_fire_when_they_should_and_name_only_metrics_that_there_are() {
    promtool(&["check", "rules", "rules.yml"], &monitoring(""), "");
    promtool(&["test", "rules", "rules.test.yml"], &monitoring(""), "");
    let (rules, metrics) = (fs::read_to_string(monitoring("rules.yml")).unwrap(), metrics());
    assert!(named(&rules).len() > 9);
    assert_eq!(named(&rules).difference(&named(&metrics)).collect::<Vec<_>>(), Vec::<&&str>::new());
}

#[needs("promtool")]
#[test]
fn the_dashboard_queries_are_valid_and_use_existing_metrics() {
    let text = fs::read_to_string(monitoring("dashboard.json")).unwrap();
    let dashboard: Value = serde_json::from_str(&text).unwrap();
    let asked = expressions(&dashboard);
    assert!(asked.len() > 9);
    // A stat panel must show the current value, not any value from the graphs' time range.
    let is_instant = |target: &Value| target["instant"] == true && target["range"] == false;
    for panel in dashboard["panels"].as_array().unwrap().iter().filter(|panel| panel["type"] == "stat") {
        assert!(panel["targets"].as_array().unwrap().iter().all(is_instant), "{}", panel["title"]);
    }
    let metrics = metrics();
    let unknown =
        asked.iter().flat_map(|expression| named(expression)).filter(|name| !named(&metrics).contains(name));
    assert_eq!(unknown.collect::<Vec<_>>(), Vec::<&str>::new());
    // promtool checks only rules, so wrap each expression in a recording rule.
    let rules = asked.iter().enumerate().map(
        |(place, expression)| serde_json::json!({ "record": format!("panel:{place}"), "expr": expression }),
    );
    let directory = tempfile::tempdir().unwrap();
    let group =
        serde_json::json!({ "groups": [{ "name": "dashboard", "rules": rules.collect::<Vec<_>>() }] });
    fs::write(directory.path().join("panels.yml"), group.to_string()).unwrap();
    promtool(&["check", "rules", "panels.yml"], directory.path(), "");
}
