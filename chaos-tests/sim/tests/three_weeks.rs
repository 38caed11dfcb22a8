//! Coarse runs of an absence. They are apart from `cores`, whose coverage marks they would count for. For more, run
//! `cargo sim three-weeks`.

use stead_sim::mesh::step_log::StepLog;
use stead_sim::three_weeks::{self, Pace, Summary};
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
