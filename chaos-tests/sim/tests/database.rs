//! The rules of database failover, on a model of each engine. `--test lab_data` uses the real ones.

use stead_proto::features::database::spec::Engine;
use stead_proto::rules::{Rule, Rules};
use stead_sim::database::{Defect, provoke, search, without_relay};
use stead_test_needs::is_long_run;

/// `STEAD_SEEDS=N` searches longer.
#[test]
fn no_acknowledged_commit_is_lost_and_every_copy_returns() {
    let usual = if is_long_run() { 150 } else { 50 };
    let seeds = std::env::var("STEAD_SEEDS").map_or(usual, |seeds| seeds.parse().unwrap());
    for engine in [Engine::Postgres, Engine::MariaDb] {
        let totals = search(0..seeds, engine, Rules::SOUND).unwrap();
        println!("{engine:?}, {seeds} runs: {totals:?}");
        assert!(
            totals.promotions > seeds && totals.rewinds > seeds && totals.acknowledged > 100 * seeds,
            "{totals:?}"
        );
    }
}

#[test]
fn no_acknowledged_commit_is_lost_without_the_relay() {
    for engine in [Engine::Postgres, Engine::MariaDb] {
        let seeds = 0..if is_long_run() { 300 } else { 15 };
        let failures =
            Vec::from_iter(seeds.filter_map(|seed| Some((seed, without_relay(seed, engine, None)?))));
        assert_eq!(failures, [], "{engine:?}");
        assert!((0..100).any(|seed| without_relay(seed, engine, Some(Defect::WaitTimesOut)).is_some()));
    }
}

/// Each of them fails if the model leaves out what a driver does, or includes what the manual names as a limit.
#[test]
fn seeds_at_the_edge_of_the_model_pass() {
    assert_eq!(search([12_225], Engine::MariaDb, Rules::SOUND).err(), None);
    for seed in [33, 2_562] {
        assert_eq!(without_relay(seed, Engine::MariaDb, None), None, "seed {seed}");
    }
}

#[test]
fn an_image_from_a_promotion_loses_commits_only_without_its_guard() {
    for (seed, run) in [
        (620, provoke(620, Engine::Postgres, Defect::PromotesUnguarded)),
        (249, without_relay(249, Engine::Postgres, Some(Defect::PromotesUnguarded))),
    ] {
        assert!(run.is_some_and(|why| !why.starts_with("no recovery")), "seed {seed}");
    }
    assert_eq!(search([620], Engine::Postgres, Rules::SOUND).err(), None);
    assert_eq!(without_relay(249, Engine::Postgres, None), None);
}

#[test]
fn every_rule_is_needed() {
    use Rule::*;
    for rule in [
        D1Order,
        D1Proof,
        D1CatchUp,
        D2Order,
        D2Fresh,
        D3Revision,
        D3Synced,
        D4Entry,
        D4Emptied,
        D4Closed,
        D5Floor,
        D5Complete,
        D5Checkpoint,
        D6Forgotten,
    ] {
        let engine = if rule == D6Forgotten { Engine::MariaDb } else { Engine::Postgres };
        // This one needs a takeover within a moment, and 1061 is a seed that has it.
        let seeds = if rule == D4Emptied { 1_061..4_000 } else { 0..300 };
        let mut failures = seeds.filter_map(|seed| search([seed], engine, Rules::SOUND.without(rule)).err());
        let unsafe_run = failures.find(|(_, why)| !why.starts_with("no recovery"));
        assert!(unsafe_run.is_some(), "{rule:?} is disabled, but no run lost data");
        println!("{rule:?}: {unsafe_run:?}");
    }
}

#[test]
fn every_defect_of_a_driver_is_found() {
    for (defect, engine) in [
        (Defect::StartsWritable, Engine::Postgres),
        (Defect::CopiesInPlace, Engine::Postgres),
        (Defect::StartsWritable, Engine::MariaDb),
        (Defect::WaitTimesOut, Engine::MariaDb),
    ] {
        let mut failures = (0..2_000).filter_map(|seed| Some((seed, provoke(seed, engine, defect)?)));
        let unsafe_run = failures.find(|(_, why)| !why.starts_with("no recovery"));
        assert!(unsafe_run.is_some(), "{engine:?} has the defect {defect:?}, but no run lost data");
        println!("{engine:?}, {defect:?}: {unsafe_run:?}");
    }
}
