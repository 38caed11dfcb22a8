//! Two coarse runs of an absence. They are apart from `cores`, whose coverage marks they would count for. For more, run
//! `cargo sim three-weeks`.

use stead_sim::mesh::step_log::StepLog;
use stead_sim::three_weeks::{self, Pace, Summary};

/// In the first seed the primary's disk fills up. In the second, a server is compromised while another has a full disk.
#[test]
fn three_weeks_of_faults_need_no_operator() {
    stead_proto::sign::mock::switch_on();
    let outcomes = [1, 3].map(|seed| three_weeks::play(seed, Pace::Coarse, StepLog::default()));
    assert!(Summary::of(&outcomes).is_some_and(|summary| summary.meets_goal()), "{outcomes:#?}");
    assert!(outcomes.iter().all(|it| it.rebuilds >= 3 && it.writes > 1_000), "{outcomes:#?}");
}
