//! The rules for jobs, on a model. `cargo lab machines jobs` uses systemd and Docker.

use stead_proto::rules::{Rule, Rules};
use stead_sim::jobs::run;
use stead_test_needs::is_long_run;

/// `STEAD_SEEDS=N` searches longer.
#[test]
fn the_jobs_of_two_servers_never_overlap() {
    let usual = if is_long_run() { 2_000 } else { 100 };
    let seeds = std::env::var("STEAD_SEEDS").map_or(usual, |seeds| seeds.parse().unwrap());
    let runs = (0..seeds).map(|seed| run(seed, Rules::SOUND).map_err(|why| format!("seed {seed}: {why}")));
    let starts: u64 = runs.sum::<Result<_, _>>().unwrap();
    println!("{seeds} runs: {starts} starts");
    assert!(starts > 5 * seeds, "{starts}");
}

#[test]
fn without_one_of_the_rules_they_do() {
    for rule in [Rule::JobsWait, Rule::JobsStopped, Rule::JobsThaw] {
        let found = (0..1_000).find_map(|seed| Some((seed, run(seed, Rules::SOUND.without(rule)).err()?)));
        assert!(found.as_ref().is_some_and(|(_, why)| why.starts_with("two servers")), "{rule:?}: {found:?}");
        println!("{rule:?}: {found:?}");
    }
}
