//! Static checks of the package: unit, metadata and scripts. `deploy/package/walk` tests installation, start,
//! supervision and removal on a fresh Debian.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "a test fails by panicking")]

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output};

use serde_json::Value;
use stead_deploy::servers::{PROGRAM, UNIT_TEXT};
use stead_test_attribute::needs;

/// The highest allowed score of `systemd-analyze security`, times ten. Without most of its sandbox the unit
/// scores 72.
const EXPOSURE_MAX: &str = "45";

fn root() -> PathBuf {
    stead_run::repository().to_owned()
}

fn said(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

fn run(program: &str, arguments: &[&str]) -> Output {
    let ran = Command::new(program).args(arguments).current_dir(root()).output();
    ran.unwrap_or_else(|error| panic!("{program}: {error}"))
}

#[needs("systemd-analyze")]
#[test]
fn the_systemd_unit_is_valid_and_sandboxed() {
    let here = tempfile::tempdir().unwrap();
    let unit = here.path().join("stead.service");
    // `systemd-analyze verify` requires that the program exists.
    fs::write(&unit, UNIT_TEXT.replace(PROGRAM, "/bin/true")).unwrap();
    let unit = unit.to_str().unwrap();
    let verified = run("systemd-analyze", &["verify", "--man=no", unit]);
    assert!(verified.status.success() && said(&verified).is_empty(), "{}", said(&verified));
    let threshold = format!("--threshold={EXPOSURE_MAX}");
    let judged = run("systemd-analyze", &["security", "--offline=yes", "--no-pager", &threshold, unit]);
    assert!(judged.status.success(), "{}", said(&judged));
}

#[test]
fn all_package_assets_exist() {
    let packages = workspace_members();
    let deb = &packages.iter().find(|package| package["name"] == "stead").unwrap()["metadata"]["deb"];
    let built = fs::read_to_string(root().join("deploy/package/build")).unwrap();
    for asset in deb["assets"].as_array().unwrap() {
        let source = asset[0].as_str().unwrap();
        let there = match source.strip_prefix("target/release/") {
            Some(made) => {
                built.contains(&format!("$parts/{}", made.trim_end_matches("/*")))
                    || made.starts_with("stead.")
            }
            None => root().join("cli").join(source.trim_end_matches("/*")).exists(),
        };
        assert!(there, "{source} is neither in the repository nor built");
    }
    for key in ["license-file", "maintainer-scripts"] {
        let path = deb[key].as_str().or(deb[key][0].as_str()).unwrap();
        assert!(root().join("cli").join(path).exists(), "{key}: there is no {path}");
    }
}

#[test]
fn scripts_are_understood_by_their_shells() {
    let for_bash = ["build", "check", "compile", "release", "walk"].map(|script| ("bash", script));
    for (shell, script) in for_bash.into_iter().chain([("sh", "install.sh"), ("sh", "scripts/postrm")]) {
        let read = run(shell, &["-n", &format!("deploy/package/{script}")]);
        assert!(read.status.success(), "{script}: {}", said(&read));
    }
}

/// Only `.ci/release` compiles it. `cargo tree` would need the crates for macOS, which no build on Linux fetches.
#[test]
fn the_client_for_macos_has_none_of_the_agents_crates() {
    let members = workspace_members();
    let lock = fs::read_to_string(root().join("Cargo.lock")).unwrap();
    let (mut reached, mut waiting) = (BTreeSet::new(), vec!["stead"]);
    while let Some(name) = waiting.pop() {
        if !reached.insert(name) {
            continue;
        }
        match members.iter().find(|member| member["name"] == name) {
            Some(member) => waiting.extend(dependencies_beyond_linux(member)),
            None => waiting.extend(locked_dependencies(&lock, name)),
        }
    }
    assert!(reached.contains("quinn-udp"), "{reached:?}");
    assert_eq!(["aya", "rtnetlink", "openraft", "sled"].map(|name| reached.contains(name)), [false; 4]);
}

/// It reads only the manifests of the workspace, and so needs no crate.
fn workspace_members() -> Vec<Value> {
    let told = run(env!("CARGO"), &["metadata", "--format-version", "1", "--no-deps", "--offline"]);
    let metadata: Value = serde_json::from_slice(&told.stdout).unwrap_or_else(|_| panic!("{}", said(&told)));
    metadata["packages"].as_array().unwrap().clone()
}

fn dependencies_beyond_linux(member: &Value) -> Vec<&str> {
    let mut names = Vec::new();
    for dependency in member["dependencies"].as_array().unwrap() {
        if dependency["kind"].is_null() && dependency["target"] != r#"cfg(target_os = "linux")"# {
            names.push(dependency["name"].as_str().unwrap());
        }
    }
    names
}

/// Those for all systems. Each has a line of its own, on which a version may follow the name.
fn locked_dependencies<'a>(lock: &'a str, name: &str) -> Vec<&'a str> {
    let first_line = format!("name = \"{name}\"\n");
    let packages = lock.split("[[package]]\n").filter(|package| package.starts_with(&first_line));
    let entries = packages.flat_map(str::lines).filter_map(|line| line.strip_prefix(" \""));
    entries.map(|entry| entry.split([' ', '"']).next().unwrap()).collect()
}
