//! Demotions: nodes that may neither lead nor serve for a while, and the limit on their number.
//!
//! An attacker on the network can make all honest nodes look faulty to each other, with the aim that none may
//! lead or serve. So the demotions in force always leave a majority:
//!
//! | certified demotions | in force |
//! |---|---|
//! | within the limit | all |
//! | above the limit | those with unforgeable evidence, from the node's own key or session |
//! | above the limit with unforgeable evidence alone | none |
//!
//! A demotion that was cancelled by the limit stays cancelled until it is certified again. By the time the
//! others expire, the incident is over, and a working site would move for no reason.
//!
//! So among three nodes, a hostile one with access to the network can protect itself by framing another: both
//! are accused on forgeable evidence, and neither is demoted. No rule can do better. The honest third node
//! sees the same evidence against both, and each accuses the other. It would see exactly the same with the
//! roles swapped, so a rule that demotes the hostile node in one case demotes the honest node in the other.
//! The order does not help either, because the hostile node can accuse first. Only unforgeable evidence
//! distinguishes them.
//!
//! **Invariant.** The result depends only on the certificates, not on their order of arrival. Otherwise two
//! honest nodes could refuse each other, and no node would get a majority.

use super::accusation::{Accusation, EvidenceKind, Subject};
use super::certificate::Verdict;
use crate::id::NodeId;
use crate::marks::Mark;
use crate::time::Instant;
use alloc::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default)]
pub(super) struct Demotions(BTreeMap<Subject, Demotion>);

#[derive(Clone, Copy, Debug)]
struct Demotion {
    until: Instant,
    /// Whether every accuser has unforgeable evidence.
    unforgeable: bool,
    /// Whether the limit cancelled it.
    void: bool,
}

impl Demotions {
    /// Adds a certified demotion, with a limit of `most`. Returns whether it is new.
    pub(super) fn insert(&mut self, now: Instant, verdict: &Verdict, until: Instant, most: usize) -> bool {
        let charge = |kind: &EvidenceKind| kind.is_unforgeable() && *kind != EvidenceKind::AtHome;
        let unforgeable = verdict.testimonies.iter().all(|said: &Accusation| said.grounds.iter().any(charge));
        let before = self.0.insert(verdict.subject, Demotion { until, unforgeable, void: false });
        let in_force = self.in_force(now, most);
        for (subject, demotion) in &mut self.0 {
            if !demotion.void && !in_force.contains(&subject.node) {
                Mark::DemotionsVoid.hit();
                demotion.void = true;
            }
        }
        before.is_none_or(|before| now >= before.until || before.unforgeable != unforgeable)
    }

    /// The demoted nodes, with a limit of `most`.
    pub(super) fn in_force(&self, now: Instant, most: usize) -> BTreeSet<NodeId> {
        let all = self.standing(now).count();
        let unforgeable = self.standing(now).filter(|(_, demotion)| demotion.unforgeable).count();
        let counts = |demotion: &Demotion| all <= most || (demotion.unforgeable && unforgeable <= most);
        let in_force = self.standing(now).filter(|(_, demotion)| counts(demotion) && !demotion.void);
        in_force.map(|(subject, _)| subject.node).collect()
    }

    pub(super) fn any(&self, now: Instant) -> bool {
        self.standing(now).next().is_some()
    }

    pub(super) fn retain(&mut self, stays: impl Fn(&Subject) -> bool) {
        self.0.retain(|subject, _| stays(subject));
    }

    fn standing(&self, now: Instant) -> impl Iterator<Item = (&Subject, &Demotion)> {
        self.0.iter().filter(move |(_, demotion)| now < demotion.until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::PublicKey;
    use crate::isolation::{Probe, Sanction};
    use crate::time::Span;
    use alloc::vec;

    const FORGED: EvidenceKind = EvidenceKind::Probed(Probe::HostKey);
    const OWN: EvidenceKind = EvidenceKind::Withholding;

    fn verdict(node: u64, evidence: [EvidenceKind; 2]) -> Verdict {
        let subject = Subject { node: NodeId(node), key: PublicKey([7; 32]) };
        let said = |(by, kind)| Accusation {
            subject,
            sanction: Sanction::Demote,
            electorate: 1,
            by: NodeId(by),
            grounds: vec![kind],
            unix_ms: 1,
            heard: None,
        };
        let accusations = [(8, evidence[0]), (9, evidence[1])].map(said).into();
        Verdict { subject, sanction: Sanction::Demote, testimonies: accusations }
    }

    /// The nodes that these certificates demote, in either order.
    fn demoted(accused: &[(u64, [EvidenceKind; 2])], most: usize) -> Vec<u64> {
        let until = Instant::ZERO.after(Span::from_ms(1_000));
        let both = [false, true].map(|backwards| {
            let mut demotions = Demotions::default();
            let mut verdicts: Vec<_> =
                accused.iter().map(|(node, evidence)| verdict(*node, *evidence)).collect();
            if backwards {
                verdicts.reverse();
            }
            for verdict in &verdicts {
                assert!(demotions.insert(Instant::ZERO, verdict, until, most));
                assert!(!demotions.insert(Instant::ZERO, verdict, until, most), "not new");
            }
            assert!(demotions.in_force(until, most).is_empty() && !demotions.any(until));
            demotions.in_force(Instant::ZERO, most).into_iter().map(|node| node.0).collect::<Vec<_>>()
        });
        assert_eq!(both[0], both[1]);
        both[0].clone()
    }

    use alloc::vec::Vec;

    #[test]
    fn exceeding_the_limit_cancels_all_forgeable_demotions() {
        let framed = |node| (node, [FORGED, FORGED]);
        assert_eq!(demoted(&[framed(1)], 1), [1]);
        assert_eq!(demoted(&[framed(1), framed(2)], 1), []);
        assert_eq!(demoted(&[framed(1), framed(2)], 2), [1, 2]);
    }

    #[test]
    fn a_cancelled_demotion_stays_cancelled_until_it_is_certified_again() {
        let at = |seconds: u64| Instant::ZERO.after(Span::from_ms(1_000 * seconds));
        let (early, late) = (verdict(1, [FORGED, FORGED]), verdict(2, [FORGED, FORGED]));
        let mut demotions = Demotions::default();
        demotions.insert(at(0), &early, at(600), 1);
        demotions.insert(at(599), &late, at(1_199), 1);
        assert_eq!(demotions.in_force(at(601), 1), [].into());
        demotions.insert(at(602), &late, at(1_202), 1);
        assert_eq!(demotions.in_force(at(603), 1), [NodeId(2)].into());
    }

    #[test]
    fn framing_others_does_not_cancel_an_unforgeable_demotion() {
        assert_eq!(demoted(&[(1, [OWN, OWN]), (2, [FORGED, FORGED])], 1), [1]);
        assert_eq!(
            demoted(&[(1, [OWN, FORGED]), (2, [FORGED, FORGED])], 1),
            [],
            "one hostile accuser may have invented it"
        );
        assert_eq!(demoted(&[(1, [OWN, OWN]), (2, [OWN, OWN])], 1), []);
    }
}
