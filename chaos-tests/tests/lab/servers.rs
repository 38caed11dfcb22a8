//! `stead deploy` onto bare servers, as in `cargo run -p chaos-tests --bin deploy-walk`. Needs root and sshd.
//!
//! These runs mostly wait for ssh and for new meshes. So the first test of this binary starts them in the
//! background, one after another, and the tests here check their results.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

use std::path::Path;
use std::sync::LazyLock;
use std::time::Duration;

use chaos_tests::deploy_walk::{
    Upgraded, domain_walk, first_walk, interrupted_walk, two_operators, upgrade_walk,
};
use stead_test_needs::{ROOT, go_on, missing};

const PROGRAM: &str = env!("CARGO_BIN_EXE_deploy-walk");
const NEEDED: [&str; 4] = [ROOT, "nft", "sshd", "ssh-keygen"];

static FIRST: LazyLock<(Duration, Duration)> =
    LazyLock::new(|| walk(|directory| first_walk(Path::new(PROGRAM), directory)));
static INTERRUPTED: LazyLock<u32> =
    LazyLock::new(|| walk(|directory| interrupted_walk(Path::new(PROGRAM), directory, 9)));
static UPGRADED: LazyLock<Upgraded> =
    LazyLock::new(|| walk(|directory| upgrade_walk(Path::new(PROGRAM), directory)));
static DOMAIN: LazyLock<Duration> =
    LazyLock::new(|| walk(|directory| domain_walk(Path::new(PROGRAM), directory)));
static TWO: LazyLock<()> = LazyLock::new(|| walk(|directory| two_operators(Path::new(PROGRAM), directory)));

/// Starts all runs in the background, if their requirements are met.
pub(crate) fn begin() {
    if !missing(&NEEDED).is_empty() {
        return;
    }
    std::thread::spawn(|| {
        LazyLock::force(&UPGRADED);
        LazyLock::force(&INTERRUPTED);
        LazyLock::force(&FIRST);
        LazyLock::force(&TWO);
        if missing(&["named"]).is_empty() {
            LazyLock::force(&DOMAIN);
        }
    });
}

/// Runs `play` in its own temporary directory.
fn walk<T>(play: impl FnOnce(&Path) -> anyhow::Result<T>) -> T {
    let directory = tempfile::tempdir().unwrap();
    play(directory.path()).unwrap_or_else(|error| panic!("{error:#}"))
}

/// The result of a run; `None` if its requirements are missing.
fn walked<T>(walk: &LazyLock<T>) -> Option<&T> {
    go_on(&NEEDED).then(|| &**walk)
}

#[test]
fn three_servers_and_a_witness_become_a_mesh_and_a_second_run_changes_nothing() {
    let Some((first, again)) = walked(&FIRST) else { return };
    println!("{first:?}, again {again:?}");
    assert!(first.as_secs() < 180, "{first:?}");
}

#[test]
fn a_deployment_that_is_interrupted_goes_on_from_there() {
    let Some(&interrupted) = walked(&INTERRUPTED) else { return };
    println!("interrupted {interrupted} times");
    assert!(interrupted > 3, "{interrupted}");
}

#[test]
fn an_upgrade_goes_from_server_to_server_and_a_broken_binary_is_rolled_back() {
    let Some(upgraded) = walked(&UPGRADED) else { return };
    println!("{upgraded:?}");
    assert!(upgraded.outage.as_ms() <= 1_000 && upgraded.broken.1.as_ms() <= 1_000, "{upgraded:?}");
}

#[test]
fn two_operators_at_once_make_one_mesh() {
    let _ = walked(&TWO);
}

#[test]
fn two_rented_servers_and_a_domain_take_the_commands_of_the_readme() {
    if !go_on(&["named"]) {
        return;
    }
    let Some(took) = walked(&DOMAIN) else { return };
    println!("the domain points to the other server after {took:?}");
}
