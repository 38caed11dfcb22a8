//! Coarse runs of an absence. They are apart from `cores`, whose coverage marks they would count for. For more, run
//! `cargo sim three-weeks`.

use std::process::{Command, Output};
use stead_sim::mesh::step_log::StepLog;
use stead_sim::three_weeks::{self, Pace, Summary, protected};
use stead_test_attribute::needs;
use stead_test_needs::is_long_run;

/// In seed 1 the primary's disk fills up. In seed 3, a server is compromised while another has a full disk.
#[test]
fn three_weeks_of_faults_need_no_operator() {
    stead_proto::sign::mock::switch_on();
    let seeds: &[u64] = if is_long_run() { &[1, 3] } else { &[3] };
    let play = |seed: &u64| three_weeks::play(*seed, Pace::Coarse, StepLog::default());
    let outcomes: Vec<_> = seeds.iter().map(play).collect();
    assert!(Summary::of(&outcomes).is_some_and(|summary| summary.meets_goal()), "{outcomes:#?}");
    assert!(outcomes.iter().all(|outcome| outcome.rebuilds >= 3 && outcome.writes > 1_000), "{outcomes:#?}");
}

/// In seed 2010, the primary returns and cannot reach the holder, whose copy is late. In seed 2047, it does not hear the leader. In
/// seed 5017, a late copy takes over from a holder that can store nothing.
#[test]
fn the_protected_site_needs_no_command() {
    stead_proto::sign::mock::switch_on();
    let seeds = [2010, 2047, 5017];
    let outcomes = Vec::from_iter(seeds.map(|seed| protected::play(seed, StepLog::default())));
    assert!(protected::Summary::of(&outcomes).is_some_and(|summary| summary.meets_goal()), "{outcomes:#?}");
}

/// A rule is switched off for a whole process, so each run has its own.
#[needs(release_tier)]
#[test]
fn the_protected_site_finds_planted_bugs() {
    for (flaw, seed, finding) in [
        ("no-notice", "1", "has set aside uploads"),
        ("no-fresh-holder", "1", "is demoted"),
        ("no-silence", "1", "silence has begun no absence"),
        ("no-full-disk", "5", "could serve"),
        ("no-late-copy", "7152", "could serve"),
        ("no-growing-wait", "7115", "late_copy_waits"),
        ("no-hour-for-witness", "7140", "could serve"),
        ("no-suspicion", "7091", "hostile_never_votes_alone"),
        ("no-home-again", "7020", "the site is not at home"),
        ("no-same-machine", "7153", "could serve"),
    ] {
        let mut sim = Command::new(env!("CARGO_BIN_EXE_sim"));
        let run = sim.args(["three-weeks", "--protected", "--flaw", flaw, "--first", seed]).output();
        let is_found =
            |run: &Output| !run.status.success() && String::from_utf8_lossy(&run.stdout).contains(finding);
        assert!(run.as_ref().is_ok_and(is_found), "{flaw}: {run:?}");
    }
}
