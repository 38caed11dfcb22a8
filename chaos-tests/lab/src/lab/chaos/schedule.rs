//! Derives the fault schedule from a seed.
//!
//! A round is a set of overlapping faults, followed by repair. Every kind is used once before any is
//! repeated.
//!
//! **Invariant.** Unless [`Round::beyond`] is set, no more nodes fail than the mesh tolerates. No two faults
//! affect the same part of a node.

use std::collections::BTreeSet;

use super::kind::{Kind, Part};
use stead_sim::rng::Rng;

/// The most faults of one round.
const FAULTS_MAX: u64 = 5;
/// One in this many rounds may break all nodes.
const BEYOND_ONE_IN: u64 = 8;
/// When the last fault of a round begins.
const BEGINS_MS_MAX: u64 = 1_500;
/// The duration of a fault: from about one lease to several.
const LASTS_MS: (u64, u64) = (400, 2_500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScheduledFault {
    pub kind: Kind,
    /// The target, as an index into [`Round::positions`].
    pub position: usize,
    /// Counted from the start of the round.
    pub at_ms: u64,
    pub lasts_ms: u64,
    /// Determines the fault's parameters.
    pub seed: u64,
}

/// The node at the first position, which gets the most faults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Target {
    #[default]
    Holder,
    Leader,
    Anybody,
}

/// Overlapping faults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Round {
    pub aim: Target,
    /// The rotation of the other nodes' positions.
    pub turn: usize,
    /// Whether more nodes may fail than the mesh tolerates.
    pub beyond: bool,
    /// Sorted by start time.
    pub strikes: Vec<ScheduledFault>,
}

impl Round {
    /// The node at each position.
    #[must_use]
    pub fn positions(&self, nodes: usize, holder: usize, leader: usize) -> Vec<usize> {
        let mut positions: Vec<usize> = (0..nodes).map(|i| (i + self.turn) % nodes.max(1)).collect();
        let first = match self.aim {
            Target::Holder => Some(holder),
            Target::Leader => Some(leader),
            Target::Anybody => None,
        };
        positions.sort_by_key(|node| Some(*node) != first);
        positions
    }
}

/// Generates rounds with `faults` faults in total.
#[must_use]
pub fn schedule(seed: u64, nodes: usize, faults: usize) -> Vec<Round> {
    let mut rng = Rng::new(seed);
    let (mut deck, mut left, mut rounds) = (Vec::new(), faults, Vec::new());
    while left > 0 {
        let round = draw(&mut rng, &mut deck, nodes, left);
        left = left.saturating_sub(round.strikes.len());
        rounds.push(round);
    }
    rounds
}

fn draw(rng: &mut Rng, deck: &mut Vec<Kind>, nodes: usize, left: usize) -> Round {
    let mut beyond = rng.below(BEYOND_ONE_IN) == 0;
    let wanted = usize::try_from(rng.between(2, FAULTS_MAX)).unwrap_or(1).min(left);
    let (mut strikes, mut taken) = (Vec::new(), BTreeSet::new());
    while strikes.len() < wanted {
        if deck.is_empty() {
            deck.extend(Kind::ALL);
            rng.shuffle(deck);
        }
        let Some(kind) = deck.pop() else { break };
        let Some(position) = free_position(rng, kind, nodes, beyond, &taken) else {
            // Keep this kind for the next round, when all parts are free.
            deck.push(kind);
            break;
        };
        let everybody = kind == Kind::AllRestart;
        beyond |= everybody;
        for position in if everybody { 0..nodes } else { position..position + 1 } {
            taken.extend(kind.parts().iter().map(|part| (position, *part)));
        }
        let (at_ms, lasts_ms) = (rng.below(BEGINS_MS_MAX), rng.between(LASTS_MS.0, LASTS_MS.1));
        strikes.push(ScheduledFault { kind, position, at_ms, lasts_ms, seed: rng.bits() });
    }
    strikes.sort_by_key(|strike| strike.at_ms);
    let aim = rng.pick(&[Target::Holder, Target::Holder, Target::Leader, Target::Anybody]);
    Round { aim, turn: rng.place(nodes), beyond, strikes }
}

/// Picks a position where all parts that the fault affects are free.
fn free_position(
    rng: &mut Rng,
    kind: Kind,
    nodes: usize,
    beyond: bool,
    taken: &BTreeSet<(usize, Part)>,
) -> Option<usize> {
    let positions = if beyond || !kind.breaks() { nodes } else { nodes.saturating_sub(1) / 2 };
    let free = |position: &usize| kind.parts().iter().all(|part| !taken.contains(&(*position, *part)));
    if kind == Kind::AllRestart {
        return (0..nodes).all(|position| free(&position)).then_some(0);
    }
    let free: Vec<usize> = (0..positions).filter(free).collect();
    (!free.is_empty()).then(|| rng.pick(&free))
}

#[cfg(test)]
#[allow(clippy::indexing_slicing, reason = "a test fails by panicking")]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn every_kind_is_used_before_any_repeats() {
        let mut dealt: BTreeMap<Kind, usize> = BTreeMap::new();
        let rounds = schedule(1, 5, 3 * Kind::ALL.len());
        rounds.iter().flat_map(|round| &round.strikes).for_each(|s| *dealt.entry(s.kind).or_default() += 1);
        assert_eq!((dealt.len(), dealt.values().max(), dealt.values().min()), (23, Some(&3), Some(&3)));
    }

    #[test]
    fn only_marked_rounds_exceed_the_fault_tolerance() {
        for (nodes, bearable) in [(3, 1), (5, 2), (7, 3)] {
            let rounds = schedule(2, nodes, 2_000);
            let broken = |round: &Round| {
                let breaking = round.strikes.iter().filter(|strike| strike.kind.breaks());
                breaking.map(|strike| strike.position).collect::<BTreeSet<_>>().len()
            };
            assert!(rounds.iter().filter(|round| !round.beyond).all(|round| broken(round) <= bearable));
            assert!(rounds.iter().any(|round| round.beyond && broken(round) > bearable));
        }
    }

    #[test]
    fn no_part_of_a_node_gets_two_faults_in_a_round() {
        for round in schedule(3, 5, 2_000) {
            let parts = round.strikes.iter().flat_map(|strike| {
                let all =
                    if strike.kind == Kind::AllRestart { 0..5 } else { strike.position..strike.position + 1 };
                all.flat_map(|position| strike.kind.parts().iter().map(move |part| (position, *part)))
            });
            let parts: Vec<_> = parts.collect();
            assert_eq!(parts.iter().collect::<BTreeSet<_>>().len(), parts.len(), "{round:?}");
        }
    }

    #[test]
    fn the_target_has_the_first_position() {
        let round = |aim| Round { aim, turn: 1, beyond: false, strikes: Vec::new() };
        assert_eq!(round(Target::Holder).positions(3, 0, 2), [0, 1, 2]);
        assert_eq!(round(Target::Leader).positions(3, 0, 2), [2, 1, 0]);
        assert_eq!(round(Target::Anybody).positions(3, 0, 2), [1, 2, 0]);
    }
}
