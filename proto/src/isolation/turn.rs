//! Which node goes first when several should be isolated (rule P10).
//!
//! A node asks for a second isolation only after the first is complete, or after its first accusation is too
//! old to join a quorum. Two hostile nodes could then protect each other: half the voters accuse one, half
//! the other, and all wait for ever. To prevent this, every voter picks the same candidate, by a hash that
//! changes every [`SLOT_MS`] and that no message can influence.
//!
//! | candidates of the last minute | already accused | action |
//! |---|---|---|
//! | X | none, or X | accuse X, and renew while the evidence lasts |
//! | X and Y, the hash picks X | none, or X | the same; Y waits |
//! | | Y | wait until that accusation is [`SPREAD_MS_MAX`] old, then accuse X |
//! | the leader | any | accuse it without waiting |
//!
//! Candidates count for a minute, because otherwise every probe timeout would change the order.

use super::accusation::{self, Subject};
use super::case::Case;
use super::certificate::SPREAD_MS_MAX;
use super::{Facts, IsolationQuorum, Sanction};
use crate::rules::Rule;
use crate::time::{Instant, Span};
use alloc::vec::Vec;
use sha2::{Digest, Sha256};

/// How long one order holds: enough for earlier accusations to expire, and for all nodes to check and accuse
/// again.
const SLOT_MS: u64 = 2 * SPREAD_MS_MAX;

impl IsolationQuorum {
    /// Whether this node may ask to isolate `subject`: no other isolation is in progress, the subject goes
    /// first, and enough voters remain.
    pub(super) fn may_isolate(&self, facts: &Facts<'_>, subject: Subject) -> bool {
        let leads = facts.leader == Some(subject.node);
        self.leaves_enough(facts, subject)
            && (leads || !self.rules.has(Rule::One) || self.goes_first(facts, subject))
    }

    fn leaves_enough(&self, facts: &Facts<'_>, subject: Subject) -> bool {
        let isolated = self.isolated();
        let stay = facts.voters.iter().filter(|node| **node != subject.node && !isolated.contains(node));
        !self.rules.has(Rule::Budget)
            || (isolated.len() < self.electorate.budget() && 2 * stay.count() > facts.voters.len())
    }

    fn goes_first(&self, facts: &Facts<'_>, subject: Subject) -> bool {
        let others = |other: &Subject| *other != subject;
        let pending =
            self.isolated.keys().filter(|key| others(key)).any(|other| !self.recorded.contains(&other.node));
        let accused = self.accused.iter().filter(|(subject, _)| others(subject));
        let bound = accused
            .filter(|(subject, _)| !self.is_out(subject.node))
            .any(|(_, at)| !is_lapsed(facts.now, *at));
        let slot = facts.unix_ms / SLOT_MS;
        let contended = self.cases.iter().filter(|(other, _)| others(other)).any(|(other, case)| {
            let deserves = case.conclusive_at.is_some_and(|at| !is_lapsed(facts.now, at));
            deserves && facts.leader != Some(other.node) && priority(slot, other) < priority(slot, &subject)
        });
        !pending && !bound && !contended
    }

    /// Records the nodes against which the latest evidence is enough to isolate.
    pub(super) fn record_candidates(&mut self, facts: &Facts<'_>) {
        let now = facts.now;
        let deserves = |(subject, case): &(&Subject, &Case)| {
            let evidence = self.credible(now, case);
            accusation::suffices(Sanction::Isolate, &evidence)
                && !self.is_excused(facts, **subject, &evidence)
        };
        let deserving: Vec<Subject> =
            self.cases.iter().filter(deserves).map(|(subject, _)| *subject).collect();
        for subject in deserving {
            if let Some(case) = self.cases.get_mut(&subject) {
                case.conclusive_at = Some(now);
            }
        }
    }

    /// Records that this node has just asked to isolate `subject`.
    pub(super) fn record_accusation(&mut self, now: Instant, subject: Subject) {
        self.accused.retain(|_, at| !is_lapsed(now, *at));
        self.accused.insert(subject, now);
    }
}

fn is_lapsed(now: Instant, at: Instant) -> bool {
    now.since(at) > Span::from_ms(SPREAD_MS_MAX)
}

fn priority(slot: u64, subject: &Subject) -> [u8; 32] {
    Sha256::new().chain_update(slot.to_be_bytes()).chain_update(subject.key.0).finalize().into()
}
