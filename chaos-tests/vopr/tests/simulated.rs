//! Whole meshes in virtual time, and the planted bugs. For more, run `cargo sim vopr --seeds 400`.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use stead_sim::mesh::fleet::Fleet;
use stead_sim::mesh::outcome::Printed;
use stead_sim::mesh::swarm::Fault;
use stead_test_attribute::needs;
use stead_test_needs::is_long_run;
use stead_vopr::known_bugs::{Bug, all};

const PROGRAM: &str = env!("CARGO_BIN_EXE_vopr");
/// Long enough never to apply: a run that ends by timeout would differ between machines.
const WITHIN: Duration = Duration::from_secs(3_600);

fn fleet(seed: u64, seeds: u64, minutes: u64) -> Fleet {
    Fleet { program: PROGRAM.into(), simulation: "vopr", seed, seeds, minutes, flaw: None, within: WITHIN }
}

#[test]
fn a_run_follows_from_its_seed_alone() {
    let minutes = if is_long_run() { 5 } else { 2 };
    let [once, again, other] = [1, 1, 2].map(|seed| fleet(seed, 1, minutes).play(|_| ()).unwrap().sum);
    assert_eq!(once, again);
    assert_ne!(once.trace, other.trace);
}

#[test]
fn a_mesh_keeps_its_promises_whatever_goes_wrong_and_works_again_afterwards() {
    let (seeds, minutes) = if is_long_run() { (24, 10) } else { (4, 5) };
    let found = fleet(5, seeds, minutes).play(|_| ()).unwrap();
    println!("{found:#?}");
    assert!(found.failures.is_empty(), "{:?}", found.failures);
    let never = found.never_injected(Fault::applies_to_vopr);
    assert!(never.is_empty() || !is_long_run(), "{never:?}");
}

/// This run fails in its 18th minute if a node without a vote does not count itself in the rollback check. Any change of the
/// protocol can take a run elsewhere, so `proto/tests/mesh/roster.rs` has that case as a fixed schedule too.
#[needs(release_tier)]
#[test]
fn a_server_is_replaced_although_the_newest_voter_has_missed_its_promotion() {
    assert_eq!(fleet(43_824_231, 1, 18).play(|_| ()).unwrap().failures, []);
}

/// The leader is lost just after it has promoted a node. That one has the longest log, and needs a voter that missed the promotion.
#[needs(release_tier)]
#[test]
fn a_new_voter_is_elected_by_a_node_that_missed_its_promotion() {
    assert_eq!(fleet(3_201_364_258, 1, 30).play(|_| ()).unwrap().failures, []);
}

/// One of three servers is lost or cut off while another one needs a snapshot, which only the leader has.
#[needs(release_tier)]
#[test]
fn a_snapshot_that_too_few_servers_can_confirm_counts_as_no_violation() {
    for seed in [2_097_555_932, 1_980_099_072] {
        assert_eq!(fleet(seed, 1, 30).play(|_| ()).unwrap().failures, []);
    }
}

/// Two of the four voters that a server knows are replaced while it is down, so it can never join again.
#[needs(release_tier)]
#[test]
fn a_server_that_knows_too_few_of_the_voters_is_replaced() {
    assert_eq!(fleet(321_137_490, 1, 30).play(|_| ()).unwrap().failures, []);
}

/// In the first run, an outdated agent's tasks end together. In the second, its disk is full. In the third, the faults end before Raft
/// has counted a new voter.
#[needs(release_tier)]
#[test]
fn neither_a_rejoining_agent_nor_an_unfinished_promotion_counts_as_a_violation() {
    for seed in [3_546_428_430, 374_108_542, 3_546_428_445] {
        assert_eq!(fleet(seed, 1, 30).play(|_| ()).unwrap().failures, []);
    }
}

#[test]
fn only_the_rollback_check_keeps_a_restored_server_from_losing_acknowledged_commands() {
    let violation = |flaw: &[&str]| {
        let output = Command::new(PROGRAM).args(["vopr", "--old-image"]).args(flaw).output().unwrap();
        assert!(!output.stdout.is_empty(), "{}", String::from_utf8_lossy(&output.stderr));
        serde_json::from_slice::<Printed>(&output.stdout).unwrap().outcome.violation
    };
    assert_eq!(violation(&[]), None);
    let without = violation(&["--flaw", "no-recall"]).unwrap();
    assert!(without.starts_with("no_rollback") && without.contains("acked_never_lost"), "{without}");
}

/// The lease rules and the isolation rules have their own tests. This one takes a minute, and many more if a kept seed misses.
#[needs(release_tier)]
#[test]
fn known_bugs_are_found() {
    for (bug, kept) in all().filter(|(bug, _)| !matches!(bug, Bug::Lease(_) | Bug::Isolation(_))) {
        let found = bug.hunt(kept, Path::new(PROGRAM));
        println!("{bug:?}: kept seed {kept}, found by {found:?}");
        assert!(found.is_some(), "{bug:?} is planted, but no run failed");
    }
}
