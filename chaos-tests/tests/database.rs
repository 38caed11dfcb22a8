//! The rules of database failover, on a model of PostgreSQL. `--test lab databases` uses the real one.

use chaos_tests::sim::database::search;
use stead_proto::rules::{Rule, Rules};

/// `STEAD_SEEDS=N` searches longer.
#[test]
fn no_acknowledged_commit_is_lost_and_every_copy_returns() {
    let seeds = std::env::var("STEAD_SEEDS").map_or(150, |seeds| seeds.parse().unwrap());
    let totals = search(0..seeds, Rules::SOUND).unwrap();
    println!("{seeds} runs: {totals:?}");
    assert!(
        totals.promotions > seeds && totals.rewinds > seeds && totals.acknowledged > 100 * seeds,
        "{totals:?}"
    );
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
        D4Closed,
        D5Floor,
        D5Complete,
        D5Checkpoint,
    ] {
        let mut failures = (0..300).filter_map(|seed| search([seed], Rules::SOUND.without(rule)).err());
        let unsafe_run = failures.find(|(_, why)| !why.starts_with("no recovery"));
        assert!(unsafe_run.is_some(), "{rule:?} is disabled, but no run lost data");
        println!("{rule:?}: {unsafe_run:?}");
    }
}
