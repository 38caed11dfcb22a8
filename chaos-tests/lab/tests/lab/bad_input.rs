//! How real agents handle bad input, with one test per guarantee.
//!
//! Needs root. Each test starts its own mesh in network namespaces.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "a test fails by panicking")]
#![allow(
    clippy::wildcard_enum_match_arm,
    clippy::type_complexity,
    reason = "any other variant fails the test; tables of cases have complex types"
)]

mod disk;
mod frames;
mod host;
mod orders;
mod peers;
mod store;

use stead_lab::bad_input::{Restriction, TestMesh};

/// The binary that every node runs.
const NODE: &str = env!("CARGO_BIN_EXE_stead_under_test");

fn three() -> TestMesh {
    TestMesh::raise(NODE, 3, &[]).unwrap()
}

fn three_where(name: &str, lacks: &[Restriction]) -> TestMesh {
    TestMesh::raise(NODE, 3, &[(name, lacks)]).unwrap()
}

#[track_caller]
fn assert_says(said: &str, texts: &[&str]) {
    for text in texts {
        assert!(said.contains(text), "nobody said {text:?} in:\n{said}");
    }
}
