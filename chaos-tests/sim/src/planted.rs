//! Planted bugs: rules that are switched off one at a time, to show that a search is able to fail.
//!
//! Each is kept with the seed that finds it, which is tried first. A change of the protocol or of a simulation may make that seed
//! miss. The search then goes on as if there were none, and `cargo sim known_bugs` prints the seed to keep instead.

use crate::lease_search::oracle::Checks;
use crate::lease_search::world::Tracing;
use crate::lease_search::{self, schedule_seed};
use crate::trials;
use stead_proto::rules::{Rule, Rules};

/// The rules without which a lease gets two holders.
pub const LEASE: [(Rule, u64); 14] = [
    (Rule::P1, 259),
    (Rule::P2, 31),
    (Rule::P7, 617),
    (Rule::P7Boot, 4_799),
    (Rule::P8, 159),
    (Rule::P8Record, 85),
    (Rule::P14Expiry, 5_631),
    (Rule::P14Mode, 115),
    (Rule::P14Release, 19_148),
    (Rule::P14Wait, 61),
    (Rule::P15, 39),
    (Rule::P18Echo, 641),
    (Rule::P18Longest, 39),
    (Rule::P19, 282),
];

/// The rules without which a trial of the isolation quorum fails.
pub const ISOLATION: [(Rule, u64); 11] = [
    (Rule::Threshold, 0),
    (Rule::Conclusive, 0),
    (Rule::Void, 6),
    (Rule::Spread, 142),
    (Rule::Look, 0),
    (Rule::Abstain, 15),
    (Rule::Rebuttal, 4),
    (Rule::Group, 24),
    (Rule::Strikes, 5),
    (Rule::One, 199),
    (Rule::Patience, 1),
];

/// Schedules, and trials of each size, after which a search gives up.
const SCHEDULES: u64 = 20_000;
const TRIALS: u64 = 400;
const SIZES: [u64; 4] = [5, 3, 7, 4];

/// The first seed that `finds` a bug: the kept one, or else one of `others`.
pub fn find(kept: u64, others: impl Iterator<Item = u64>, mut finds: impl FnMut(u64) -> bool) -> Option<u64> {
    std::iter::once(kept).chain(others.filter(|seed| *seed != kept)).find(|seed| finds(*seed))
}

/// The number of a schedule that has two holders without this rule.
#[must_use]
pub fn find_two_holders(rule: Rule) -> Option<u64> {
    let rules = Rules::SOUND.without(rule);
    find(kept(&LEASE, rule), 0..SCHEDULES, |number| {
        let outcome =
            lease_search::world::run(schedule_seed(1, number), rules, Checks::TwoHolders, Tracing::Quiet);
        outcome.violation.is_some()
    })
}

/// The number of a trial that fails without this rule. The trials of each size follow those of the size before.
#[must_use]
pub fn find_failed_trial(rule: Rule) -> Option<u64> {
    let rules = Rules::SOUND.without(rule);
    let all = || SIZES.into_iter().flat_map(|nodes| (0..TRIALS).map(move |trial| (nodes, trial)));
    let numbers = (0..).zip(all()).map(|(number, _)| number);
    find(kept(&ISOLATION, rule), numbers, |number| {
        let trial = usize::try_from(number).ok().and_then(|number| all().nth(number));
        trial.is_some_and(|(nodes, trial)| trials::world::run(schedule_seed(1, trial), nodes, rules).is_err())
    })
}

fn kept(table: &[(Rule, u64)], rule: Rule) -> u64 {
    table.iter().find(|(planted, _)| *planted == rule).map_or(0, |(_, seed)| *seed)
}

#[cfg(test)]
mod tests {
    use super::find;

    #[test]
    fn the_others_are_searched_only_if_the_kept_seed_misses() {
        let tried = |finding: u64| {
            let mut tried = Vec::new();
            let found = find(2, 1..5, |seed| {
                tried.push(seed);
                seed == finding
            });
            (found, tried)
        };
        assert_eq!(tried(2), (Some(2), vec![2]));
        assert_eq!(tried(3), (Some(3), vec![2, 1, 3]));
        assert_eq!(tried(9), (None, vec![2, 1, 3, 4]));
    }
}
