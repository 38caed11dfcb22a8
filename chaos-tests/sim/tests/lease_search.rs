//! A short search for two holders. The full one is `cargo sim lease_search --
//! --schedules 1000000`.

use stead_proto::lease::{Rule, Rules};
use stead_sim::lease_search::oracle::Checks;
use stead_sim::lease_search::world::{self, Tracing};
use stead_sim::lease_search::{Found, Search, schedule_seed, search};
use stead_sim::planted::find_two_holders;
use stead_test_needs::is_long_run;

const SEED: u64 = 1;

fn run(schedules: u64, rules: Rules, checks: Checks) -> Found {
    search(&Search { schedules, seed: SEED, rules, checks }, |_| ())
}

fn two_holders_without(rule: Rule) {
    assert!(find_two_holders(rule).is_some(), "{rule:?} is disabled, but no violation was found");
}

#[test]
fn no_schedule_makes_two_holders_an_older_epoch_or_an_unserved_mesh() {
    let schedules = if is_long_run() { 4_000 } else { 2_000 };
    let found = run(schedules, Rules::SOUND, Checks::Everything);
    assert!(found.failure.is_none(), "{found:?}");
    assert_eq!(found.schedules, schedules);
    // Check that the schedules covered the hard cases.
    let seen = found.seen;
    let sometimes = [seen.changes, seen.alone, seen.third_votes, seen.releases, seen.refreshes, seen.configs];
    assert!(sometimes.iter().all(|&times| times > 100), "{seen:?}");
    assert!(seen.last_voters > 10, "{seen:?}");
    assert!(
        seen.gap_ns_min.is_some_and(|gap| gap >= 4_950_000),
        "the shortest guard, 5 ms, on a clock 1 % fast"
    );
}

#[test]
fn a_holder_without_a_vote_reaches_the_newest_plan_although_another_node_has_asked_above_it() {
    let ran = world::run(11_204_019_470_056_427_367, Rules::SOUND, Checks::Everything, Tracing::Quiet);
    assert!(ran.violation.is_none(), "{:?}", ran.violation);
}

#[test]
fn a_successor_without_a_vote_reaches_the_holder_although_it_is_bound_to_a_candidate() {
    let ran = world::run(4_289_756_035_807_367_698, Rules::SOUND, Checks::Everything, Tracing::Quiet);
    assert!(ran.violation.is_none(), "{:?}", ran.violation);
}

#[test]
fn a_holder_repeats_its_takeover_although_candidates_have_burned_its_first_epoch() {
    let ran = world::run(18_226_740_610_142_185_596, Rules::SOUND, Checks::Everything, Tracing::Quiet);
    assert!(ran.violation.is_none(), "{:?}", ran.violation);
}

#[test]
fn a_holder_finishes_repeating_its_takeover_although_it_has_restarted_under_an_earlier_plan() {
    let ran = world::run(12_947_335_051_816_617_494, Rules::SOUND, Checks::Everything, Tracing::Quiet);
    assert!(ran.violation.is_none(), "{:?}", ran.violation);
}

#[test]
fn a_holder_is_asked_to_step_down_although_a_restart_has_made_it_forget_its_newer_request() {
    let ran = world::run(14_710_597_002_193_444_785, Rules::SOUND, Checks::Everything, Tracing::Quiet);
    assert!(ran.violation.is_none(), "{:?}", ran.violation);
}

#[test]
fn two_voter_mode_without_its_rule_makes_two_holders() {
    two_holders_without(Rule::P1);
}

#[test]
fn membership_without_its_rule_makes_two_holders() {
    two_holders_without(Rule::P2);
}

#[test]
fn a_forgetful_restart_without_silence_makes_two_holders() {
    two_holders_without(Rule::P7);
}

#[test]
fn a_silence_that_counts_from_the_boot_after_an_earlier_agent_makes_two_holders() {
    two_holders_without(Rule::P7Boot);
}

#[test]
fn an_agreement_that_counts_for_a_later_length_makes_two_holders() {
    two_holders_without(Rule::P18Echo);
}

#[test]
fn a_promise_that_a_shorter_lease_cuts_short_makes_two_holders() {
    two_holders_without(Rule::P18Longest);
}

#[test]
fn a_last_voter_after_a_single_change_makes_two_holders() {
    two_holders_without(Rule::P19);
}

#[test]
fn reused_epochs_make_two_holders() {
    two_holders_without(Rule::P8);
}

#[test]
fn promises_that_are_not_recorded_make_two_holders() {
    two_holders_without(Rule::P8Record);
}

#[test]
fn voters_that_change_beside_a_tiebreaker_make_two_holders() {
    two_holders_without(Rule::P14Mode);
}

#[test]
fn a_third_vote_that_counts_from_its_answer_makes_two_holders() {
    two_holders_without(Rule::P14Expiry);
}

#[test]
fn replacing_a_fresh_ticket_makes_two_holders() {
    two_holders_without(Rule::P14Wait);
}

#[test]
fn emptying_the_record_before_the_last_lease_ends_makes_two_holders() {
    two_holders_without(Rule::P14Release);
}

#[test]
fn a_lease_that_is_prolonged_without_its_promises_makes_two_holders() {
    two_holders_without(Rule::P15);
}

#[test]
fn the_same_seed_gives_the_same_schedule_step_by_step() {
    for number in 0..50 {
        let seed = schedule_seed(SEED, number);
        let first = world::run(seed, Rules::SOUND, Checks::Everything, Tracing::Quiet);
        let told = world::run(seed, Rules::SOUND, Checks::Everything, Tracing::Steps);
        assert_eq!((first.digest, first.seen), (told.digest, told.seen));
        assert!(told.trace.len() > 10);
    }
}
