//! A short test of the isolation quorum with lying nodes. The full one is `cargo sim trials`.

use stead_proto::isolation::Rules;
use stead_proto::marks::Mark;
use stead_proto::sign::mock;
use stead_sim::planted::{ISOLATION, find_failed_trial};
use stead_sim::trials::{Found, search};

const SEED: u64 = 1;

fn all(trials: u64, rules: Rules) -> impl Iterator<Item = Found> {
    mock::switch_on();
    [5, 3, 7, 4].into_iter().map(move |n| search(trials, SEED, n, rules))
}

#[test]
fn the_hostile_are_isolated_and_the_honest_are_not() {
    for found in all(25, Rules::SOUND) {
        assert!(found.failure.is_none(), "{found:?}");
        assert!(found.took_ms.len() >= 25, "each trial must isolate a node");
    }
    assert!(Mark::BlamedNetwork.hits() > 0, "half of a mesh never looked hostile at once");
}

#[test]
fn every_rule_against_abuse_is_needed() {
    mock::switch_on();
    for (rule, _) in ISOLATION {
        assert!(find_failed_trial(rule).is_some(), "{rule:?} is disabled, but no trial failed");
    }
}
