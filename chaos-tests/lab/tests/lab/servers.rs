//! `stead deploy` onto bare servers, as in `cargo lab deploy-walk`. Needs root and sshd.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

use std::path::Path;

use stead_lab::deploy_walk::{
    domain_walk, first_walk, interrupted_walk, running_site_walk, two_operators, upgrade_walk,
};
use stead_test_attribute::needs;
use stead_test_needs::time_limit_ms;

const PROGRAM: &str = env!("CARGO_BIN_EXE_stead_under_test");

/// Runs `play` with the program and a temporary directory.
fn walk<T>(play: impl FnOnce(&Path, &Path) -> anyhow::Result<T>) -> T {
    let directory = tempfile::tempdir().unwrap();
    play(Path::new(PROGRAM), directory.path()).unwrap_or_else(|error| panic!("{error:#}"))
}

#[needs(release_tier, root, "nft", "sshd", "ssh-keygen")]
#[test]
fn three_servers_and_a_witness_become_a_mesh_and_a_second_run_changes_nothing() {
    let (first, again) = walk(first_walk);
    println!("{first:?}, again {again:?}");
    assert!(first.as_secs() < 180, "{first:?}");
}

#[needs(release_tier, root, "nft", "sshd", "ssh-keygen")]
#[test]
fn a_deployment_that_is_interrupted_goes_on_from_there() {
    let interrupted = walk(|program, directory| interrupted_walk(program, directory, 9));
    println!("interrupted {interrupted} times");
    assert!(interrupted > 3, "{interrupted}");
}

#[needs(release_tier, root, "nft", "sshd", "ssh-keygen")]
#[test]
fn an_upgrade_goes_from_server_to_server_and_a_broken_binary_is_rolled_back() {
    let upgraded = walk(upgrade_walk);
    println!("{upgraded:?}");
    assert!(
        upgraded.outage.as_ms() <= time_limit_ms(1_000) && upgraded.broken.1.as_ms() <= time_limit_ms(1_000),
        "{upgraded:?}"
    );
}

#[needs(release_tier, root, "nft", "sshd", "ssh-keygen")]
#[test]
fn two_operators_at_once_make_one_mesh() {
    walk(two_operators);
}

#[needs(release_tier, root, "nft", "sshd", "ssh-keygen", "named")]
#[test]
fn two_rented_servers_and_a_domain_take_the_commands_of_the_readme() {
    let took = walk(domain_walk);
    println!("the domain points to the other server after {took:?}");
}

#[needs(release_tier, root, "nft", "sshd", "ssh-keygen", "named")]
#[test]
fn a_running_site_loses_no_request_to_a_wrong_check_a_missing_token_or_its_deployment() {
    walk(running_site_walk);
}
