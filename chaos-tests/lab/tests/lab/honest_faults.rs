//! Faults of honest nodes: none leads to an isolation, and a hostile node is still isolated afterwards. Needs
//! root.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

use std::path::Path;

use stead::demo::lab_mesh::scratch;
use stead_lab::adversary::{MalwareLab, Role};
use stead_lab::benign_fault::{BenignFault, bystander, clock, run_benign_fault};
use stead_test_attribute::needs;

/// The binary that every process of the lab runs.
const PROGRAM: &str = env!("CARGO_BIN_EXE_stead_under_test");

#[needs(release_tier, root, "nft")]
#[test]
fn no_fault_causes_an_isolation_and_a_hostile_node_is_still_isolated_afterwards() {
    let parent = tempfile::tempdir().expect("a directory for the mesh").keep();
    let files = scratch(&parent).expect("a directory for the mesh");
    let program = clock::with_clock(Path::new(PROGRAM), &parent).expect("a C compiler makes the clock");
    let mut night = MalwareLab::begin(&program, &files, 3).unwrap_or_else(|error| panic!("{error:#}"));
    for misfortune in BenignFault::ALL {
        let holder = night.stage().holder().expect("somebody serves");
        for struck in [holder, bystander(night.stage()).unwrap_or(holder)] {
            let endured = run_benign_fault(night.stage(), misfortune, struck)
                .unwrap_or_else(|error| panic!("{misfortune:?} of {struck}: {error:#}"));
            println!("{endured:?}");
            assert!(endured.held(), "{endured:?}");
        }
    }
    // Isolation also works when the accusers' clocks are an hour apart.
    let holder = night.stage().holder().expect("somebody serves");
    let directory = night.stage().player(holder).expect("the holder").directory().to_owned();
    clock::jump(&directory, -3_600).expect("its clock jumps");
    let struck = night.strike(Path::new(PROGRAM), Role::Follower).unwrap_or_else(|error| panic!("{error:#}"));
    println!("{struck:?}");
    assert!(struck.reached(), "{struck:?}");
    drop(night);
    std::fs::remove_dir_all(&parent).expect("the files go");
}
