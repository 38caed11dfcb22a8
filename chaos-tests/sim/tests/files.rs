//! The rules for shared directories and SQLite databases, on a model of the agent. `--test lab_data` uses the real one.

use stead_sim::files::{Defect, directory, sqlite};
use stead_test_needs::is_long_run;

type Run = fn(u64, Option<Defect>) -> Result<u64, String>;

/// `STEAD_SEEDS=N` searches longer.
#[test]
fn no_content_disappears_and_no_mistake_spreads() {
    let usual = if is_long_run() { 300 } else { 15 };
    let seeds = std::env::var("STEAD_SEEDS").map_or(usual, |seeds| seeds.parse().unwrap());
    let models: [(&str, Run); 2] = [("directory", directory::run), ("SQLite", sqlite::run)];
    for (name, run) in models {
        let runs =
            (0..seeds).map(|seed| run(seed, None).map_err(|why| format!("{name}, seed {seed}: {why}")));
        let held: u64 = runs.sum::<Result<_, _>>().unwrap();
        println!("{name}, {seeds} runs: {held} mistakes held");
        assert!(held > seeds, "{name}: {held}");
    }
}

#[test]
fn every_defect_of_the_agent_is_found() {
    let defects: [(Run, Defect); 7] = [
        (directory::run, Defect::NoBrake),
        (directory::run, Defect::NothingSetAside),
        (directory::run, Defect::NoHistory),
        (sqlite::run, Defect::NoBrake),
        (sqlite::run, Defect::NothingSetAside),
        (sqlite::run, Defect::NoHistory),
        (sqlite::run, Defect::OldHolderWins),
    ];
    for (run, defect) in defects {
        let mut failures = (0..200).filter_map(|seed| Some((seed, run(seed, Some(defect)).err()?)));
        let found = failures.find(|(_, why)| !why.starts_with("no recovery"));
        assert!(found.is_some(), "no run has found {defect:?}");
        println!("{defect:?}: {found:?}");
    }
}
