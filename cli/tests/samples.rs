//! Compatibility with release 0.1.0: this build reads its stores completely, and prints at least the same
//! JSON fields.
//!
//! Needs root, because the servers are network namespaces. `chaos-tests/samples/README.md` describes the
//! samples.
#![allow(clippy::panic, clippy::indexing_slicing, clippy::unwrap_used, reason = "a test fails by panicking")]

use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{env, fs};
use stead_deploy::lab::process::Process;
use stead_deploy::lab::{Lab, LabHost, Topology};
use stead_test_attribute::needs;

const TIMEOUT: Duration = Duration::from_secs(60);
/// The voters; the fourth server is isolated.
const SERVERS: [&str; 3] = ["a", "b", "c"];
/// To record new samples, set this to a directory with another release's `stead`. That binary runs instead,
/// and its output is written there.
const RECORD: &str = "STEAD_RECORD";
/// Sentences as the release printed them, and as this build prints them.
const REWORDED: &[(&str, &str)] = &[
    ("d was cut off", "d was isolated"),
    ("roster changed", "servers or operators changed"),
    ("order of director refused", "command of operator director refused"),
    (
        "what b and c decided since those who are left were started, if still running, cannot be known here, and is lost",
        "if b and c kept running, any changes made there since the remaining servers started are lost",
    ),
];

/// A shell command, and the JSON documents that it printed.
#[derive(Serialize, Deserialize)]
struct Recording {
    asked: String,
    exit: i32,
    said: Value,
}

/// The mesh of the samples.
struct Mesh {
    running: Vec<Process>,
    lab: Lab,
    files: tempfile::TempDir,
}

impl Mesh {
    fn unpack() -> Self {
        let files = tempfile::tempdir().unwrap();
        let archive = samples().join("mesh.tar.xz");
        let unpacked = Command::new("tar").arg("-xf").arg(archive).arg("-C").arg(files.path()).status();
        assert!(unpacked.unwrap().success(), "tar and xz are needed");
        let other = env::var_os(RECORD).map(|directory| Path::new(&directory).join("stead"));
        let program = other.unwrap_or_else(|| env!("CARGO_BIN_EXE_stead").into());
        std::os::unix::fs::symlink(program, files.path().join("stead")).unwrap();
        Self { running: Vec::new(), lab: Lab::start(Topology::of(4)).unwrap(), files }
    }

    fn start(&mut self, place: u8) {
        let files = self.files.path();
        let (program, home) = (files.join("stead"), files.join(SERVERS[usize::from(place)]));
        let [config, hang, log] = ["agent.toml", "hang", "log"].map(|name| home.join(name));
        let site = [program.as_os_str(), "sample-site".as_ref(), "a".as_ref(), hang.as_ref()];
        let agent = [program.as_os_str(), "agent".as_ref(), "--config".as_ref(), config.as_ref()];
        for argv in [site, agent] {
            let here = self.lab.namespace(LabHost::Node(place)).unwrap();
            self.running.push(Process::start(here, &argv, &[], &log).unwrap());
        }
    }

    /// Runs a shell command as an operator, outside the servers.
    fn ask(&self, line: &str) -> Recording {
        let files = self.files.path();
        let script = format!("cd '{}' && PATH=.:$PATH && {{ {line}\n}} > said", files.display());
        let here = self.lab.namespace(LabHost::Visitor).unwrap();
        let context = [("STEAD_CONTEXT", "operator/mesh.toml")];
        let mut shell =
            Process::start(here, &["sh", "-c", &script], &context, &files.join("beside")).unwrap();
        let exit = shell.wait(TIMEOUT).unwrap().code().unwrap();
        let text = fs::read_to_string(files.join("said")).unwrap();
        let documents: Result<Vec<Value>, _> =
            serde_json::Deserializer::from_str(&text).into_iter().collect();
        let said = documents.unwrap_or_else(|error| panic!("{line}: {error}: {text}")).into();
        Recording { asked: line.into(), exit, said }
    }

    /// Repeats a command until its output meets the condition.
    fn until(&self, line: &str, is_so: impl Fn(&Value) -> bool) {
        let begun = Instant::now();
        loop {
            let said = &self.ask(line).said[0];
            if is_so(said) {
                return;
            }
            let log = || fs::read_to_string(self.files.path().join("a/log")).unwrap();
            assert!(begun.elapsed() < TIMEOUT, "{line}: {said:#}\n{}", log());
        }
    }

    /// Replays the recorded commands. Returns pairs of recorded and current output.
    fn replay(&self, file: &str) -> Vec<(Recording, Recording)> {
        let before = fs::read_to_string(self.files.path().join(file)).unwrap();
        let again = |line| {
            let before: Recording = serde_json::from_str(line).unwrap();
            let now = self.ask(&before.asked);
            (before, now)
        };
        let said: Vec<_> = before.lines().map(again).collect();
        if let Some(directory) = env::var_os(RECORD) {
            let lines = said.iter().map(|(_, now)| serde_json::to_string(now).unwrap() + "\n");
            fs::write(Path::new(&directory).join(file), lines.collect::<String>()).unwrap();
        }
        said
    }
}

fn samples() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../chaos-tests/samples/0.1.0")
}

#[needs(root, "xz")]
#[test]
fn a_server_has_all_that_the_release_stored() {
    let mut mesh = Mesh::unpack();
    mesh.start(0);
    // One node has no quorum, so its state cannot change.
    mesh.until("stead nodes --json", |nodes| nodes["nodes"][0]["applied"] == 200);
    let told = mesh.replay("alone.jsonl");
    let changes: Vec<String> =
        told.iter().flat_map(|(before, now)| changes(&before.said, &now.said, &now.asked)).collect();
    assert!(changes.is_empty(), "{}", changes.join("\n"));
}

#[needs(root, "xz")]
#[test]
fn the_mesh_goes_on_and_prints_every_field_that_the_release_printed() {
    let mut mesh = Mesh::unpack();
    (0..3).for_each(|place| mesh.start(place));
    mesh.until("stead status --json", |status| {
        let www = &status["endpoints"][0];
        status["agreeing"] == 3 && www["state"] == "served" && www["plan"][2].is_string()
    });
    let (mut before, mut now) = (Fields::new(), Fields::new());
    for (told, tells) in mesh.replay("together.jsonl") {
        assert_eq!(told.said[0]["kind"], tells.said[0]["kind"], "{}: {:#}", tells.asked, tells.said);
        fields(&told.said, "", &mut before);
        fields(&tells.said, "", &mut now);
    }
    let lost: Vec<&String> = before.keys().filter(|path| is_lost(path, &before, &now)).collect();
    assert!(lost.is_empty(), "gone, or of another type: {lost:#?}");
}

#[test]
fn every_site_of_the_release_is_accepted() {
    for site in fs::read_dir(samples().join("sites")).unwrap() {
        let site = site.unwrap().path();
        let mut stead = Command::new(env!("CARGO_BIN_EXE_stead"));
        let told = stead.arg("apply").arg(&site).arg("--check").env_clear().output().unwrap();
        assert!(told.stdout.starts_with(b"The file is valid."), "{}: {told:?}", site.display());
    }
}

/// The differences between two documents, ignoring new fields.
fn changes(before: &Value, now: &Value, path: &str) -> Vec<String> {
    match (before, now) {
        (Value::Object(before), Value::Object(now)) => {
            let change = |(name, value)| match now.get(name) {
                Some(now) => changes(value, now, &format!("{path}.{name}")),
                None => vec![format!("{path}.{name} is gone")],
            };
            before.iter().flat_map(change).collect()
        }
        (Value::Array(before), Value::Array(now)) if before.len() == now.len() => {
            let both = before.iter().zip(now).enumerate();
            both.flat_map(|(i, (before, now))| changes(before, now, &format!("{path}[{i}]"))).collect()
        }
        _ if before == now || REWORDED.iter().any(|(old, new)| before == old && now == new) => Vec::new(),
        _ => vec![format!("{path} was {before} and is {now}")],
    }
}

/// The types that each field has, by its path, which begins with the kind of its document.
type Fields = BTreeMap<String, BTreeSet<&'static str>>;

/// Whether a field is missing or has a new type. The elements of an empty list cannot be checked.
fn is_lost(path: &str, before: &Fields, now: &Fields) -> bool {
    let Some(types) = now.get(path) else {
        let parent = path.rsplit_once('.').map(|(parent, _)| now.get(parent));
        let has_fields = |types: Option<&BTreeSet<_>>| types.is_some_and(|types| types.contains("object"));
        return !path.ends_with("[]") && parent.is_none_or(has_fields);
    };
    let known = &before[path];
    known.iter().any(|one| *one != "null") && types.iter().any(|one| *one != "null" && !known.contains(one))
}

fn fields(value: &Value, path: &str, found: &mut Fields) {
    let path = value["kind"].as_str().unwrap_or(path);
    let what = match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };
    found.entry(path.into()).or_default().insert(what);
    match value {
        Value::Array(elements) => elements.iter().for_each(|one| fields(one, &format!("{path}[]"), found)),
        Value::Object(named) => {
            named.iter().for_each(|(name, one)| fields(one, &format!("{path}.{name}"), found))
        }
        Value::String(text) if path == "metrics.text" => {
            for line in text.lines().filter(|line| !line.starts_with('#')) {
                // Without the values: `stead_peer_up{node=,peer=}`.
                let named: String = line.split('"').step_by(2).collect();
                found.entry(named.split(' ').next().unwrap().into()).or_default().insert("metric");
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}
