//! Simulates the protocol cores for a few virtual hours, or 100 with `STEAD_TEST_LONG=1`. For more, run
//! `cargo sim cores --seeds 10000`.

#![allow(clippy::panic, reason = "a test fails by panicking")]

use std::time::Duration;
use stead_proto::marks::Mark;
use stead_sim::cores::coverage::cover;
use stead_sim::cores::state_growth::live;
use stead_sim::cores::{
    Search, play, play_with_liar, run_with_last_server, run_with_restarts, run_with_rollbacks, search,
};
use stead_sim::mesh::step_log::StepLog;
use stead_test_attribute::needs;
use stead_test_needs::is_long_run;

const LASTS: Duration = Duration::from_secs(600);

#[test]
fn hours_of_faults_violate_no_invariant_and_every_mesh_recovers() {
    stead_proto::sign::mock::switch_on();
    // A time limit that is reached would make the result depend on the machine.
    let within = Duration::from_secs(3_600);
    let seeds = if is_long_run() { 500 } else { 2 };
    let found =
        search(&Search { seed: 1, seeds, lasts: LASTS, within, play }, |_| ()).expect("the search can start");
    println!("{found:#?}");
    assert!(found.failures.is_empty(), "{:?}", found.failures);
    if !is_long_run() {
        return;
    }

    // Check that the runs covered the hard cases.
    let sum = &found.sum;
    let figures = [
        ("cluster-hours", sum.simulated_ms / 3_600_000, 100),
        ("link faults", sum.link_faults, 30_000),
        ("losses of power", sum.faults.get("power lost").copied().unwrap_or_default(), 1_500),
        ("leaders", sum.leaders, 1_000),
        ("takeovers", sum.takeovers, 300),
        ("hostile servers isolated", sum.isolated, 100),
    ];
    for (what, count, least) in figures {
        assert!(count >= least, "{count} {what}");
    }
}

#[test]
fn the_runs_inject_every_fault_and_reach_every_coverage_mark() {
    stead_proto::sign::mock::switch_on();
    let seeds = cover(|_, _| ());
    assert!(seeds.is_ok(), "{seeds:?}");
}

#[test]
fn servers_that_are_set_back_to_old_images_rejoin_and_never_make_two_holders() {
    stead_proto::sign::mock::switch_on();
    let seeds = if is_long_run() { 60 } else { 3 };
    let mut set_back = 0;
    for seed in 1..=seeds {
        let outcome = run_with_rollbacks(seed, LASTS).outcome;
        assert_eq!(outcome.violation, None, "seed {seed}");
        set_back += outcome.faults.get("server set back").copied().unwrap_or_default();
    }
    println!("{set_back} servers were rolled back, {} rejoined", Mark::Rejoined.hits());
    assert!(set_back >= seeds && Mark::Rejoined.hits() >= seeds / 2, "{set_back}");
}

#[test]
fn restarts_that_keep_their_leases_never_make_two_holders() {
    stead_proto::sign::mock::switch_on();
    let seeds = if is_long_run() { 24 } else { 3 };
    for seed in 1..=seeds {
        assert_eq!(run_with_restarts(seed, LASTS).outcome.violation, None, "seed {seed}");
    }
    println!("{} leases were kept", Mark::KeptForRestart.hits());
    assert!(Mark::KeptForRestart.hits() >= seeds);
}

#[test]
fn a_holder_that_votes_alone_never_makes_two_holders() {
    stead_proto::sign::mock::switch_on();
    let runs = (1..).filter_map(|seed| Some((seed, run_with_last_server(seed, LASTS)?)));
    for (seed, run) in runs.take(if is_long_run() { 60 } else { 4 }) {
        assert_eq!(run.outcome.violation, None, "seed {seed}");
        println!("seed {seed}: {} times alone so far", Mark::VotesAlone.hits());
    }
    assert!(Mark::VotesAlone.hits() > 0);
}

#[test]
fn a_liar_harms_no_honest_server_and_leaves_a_mesh_that_works() {
    stead_proto::sign::mock::switch_on();
    for seed in if is_long_run() { 1..=60 } else { 11..=11 } {
        assert_eq!(
            play_with_liar(seed, LASTS / 5, StepLog::default()).outcome.violation,
            None,
            "seed {seed}"
        );
    }
    assert!(Mark::Quarantined.hits() > 0);
}

#[needs(release_tier)]
#[test]
fn a_liar_may_get_the_lease_and_keep_a_third_voter_out() {
    stead_proto::sign::mock::switch_on();
    // In seed 233, the token server learns of the liar's lease first. In seed 252, only two have a vote at the end.
    // In the last seed too, but Raft still counts the third.
    for (seed, isolated) in [(233, 1), (252, 0), (1_284_519_964, 0)] {
        let outcome = play_with_liar(seed, LASTS / 2, StepLog::default()).outcome;
        assert_eq!((outcome.violation, outcome.isolated), (None, isolated), "seed {seed}");
    }
}

#[needs(release_tier)]
#[test]
fn a_server_that_was_refused_for_its_copy_joins_again() {
    stead_proto::sign::mock::switch_on();
    assert_eq!(play(1_104_323_537, LASTS, StepLog::default()).outcome.violation, None);
}

#[needs(release_tier)]
#[test]
fn an_isolation_waits_for_a_change_of_voters() {
    stead_proto::sign::mock::switch_on();
    let by_peers = play(1_860_334_854, LASTS, StepLog::default()).outcome;
    let by_operator = play_with_liar(1_860_334_379, LASTS / 2, StepLog::default()).outcome;
    assert_eq!(
        [by_peers, by_operator].map(|outcome| (outcome.violation, outcome.isolated)),
        [(None, 2), (None, 1)]
    );
}

#[needs(release_tier)]
#[test]
fn the_first_mesh_version_isolates_a_server_that_is_back_at_its_address() {
    stead_proto::sign::mock::switch_on();
    let outcome = play(500_759, LASTS, StepLog::default()).outcome;
    assert_eq!((outcome.violation, outcome.isolated), (None, 1));
}

#[test]
fn a_run_follows_from_its_seed_alone() {
    stead_proto::sign::mock::switch_on();
    let lasts = if is_long_run() { LASTS } else { LASTS / 5 };
    let [once, again, other] = [7, 7, 8].map(|seed| play(seed, lasts, StepLog::default()).outcome);
    assert_eq!(once, again);
    assert_ne!(once.trace, other.trace);
}

/// These hours contain as many faults as two normal days.
#[needs(release_tier)]
#[test]
fn agent_state_is_bounded() {
    stead_proto::sign::mock::switch_on();
    let life = live(1, Duration::from_secs(4 * 3_600), Duration::from_secs(45), |_| ());
    println!("{life:#?}");
    assert_eq!(life.violation, None);
    assert!(life.takeovers > 100, "{} takeovers", life.takeovers);
    assert_eq!(life.growing().collect::<Vec<_>>(), []);
}
