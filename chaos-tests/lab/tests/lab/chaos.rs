//! A short run of random faults. For longer runs, use `cargo lab chaos`.
//!
//! Needs root.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

use std::process::Command;
use stead_test_attribute::needs;

/// The number of faults, each of a different kind.
const FAULTS: &str = "15";

/// Uses its own process, because the small disks must be mounted before any other thread runs.
#[needs(root)]
#[test]
fn faults_at_random_never_make_two_serve_and_leave_nothing_behind() {
    let program = env!("CARGO_BIN_EXE_lab");
    let arguments = ["chaos", "--faults", FAULTS, "--seed", "1", "--nodes", "3", "--json"];
    let output = Command::new(program).args(arguments).output().expect("the program starts");
    let (told, complaints) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{told}\n{complaints}");
    let table: serde_json::Value = serde_json::from_str(&told).expect("one JSON object");
    println!("{table:#}");
    assert_eq!(table["kinds"].as_object().unwrap().len(), 15);
    assert!(table["frames"].as_u64().unwrap() > 1_000 && table["orders"].as_u64().unwrap() > 10, "{table:#}");
}
