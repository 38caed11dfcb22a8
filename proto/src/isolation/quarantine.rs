//! The isolation quorum's part in a quarantine (rule P16): the evidence that begins one, and the patience before an isolation.

use super::{Accusation, Certificate, EvidenceKind, Facts, IsolationQuorum, Sanction, Subject};
use crate::id::NodeId;
use crate::rules::Rule;
use crate::sign::Signed;
use alloc::vec::Vec;

impl IsolationQuorum {
    /// The sets of accusations against `node` that have its own word, and are enough for a demotion. They are not verified together.
    #[must_use]
    pub fn quarantine_certificates(&self, node: NodeId) -> Vec<Certificate> {
        let has_own_word = |(said, _): &&(Accusation, Signed<Accusation>)| {
            said.sanction == Sanction::Demote
                && (said.grounds.iter().copied().any(EvidenceKind::is_own_word)
                    || !self.rules.has(Rule::OwnWord))
        };
        let cases = self.cases.iter().filter(|(subject, _)| subject.node == node);
        let mut said =
            Vec::from_iter(cases.flat_map(|(_, case)| case.accusations.values()).filter(has_own_word));
        said.sort_by_key(|(said, _)| said.unix_ms);
        let sets = said.windows(self.electorate.threshold(Sanction::Demote));
        sets.map(|set| Certificate::of(set.iter().map(|(_, signed)| signed.clone()).collect())).collect()
    }

    /// Ends the demotion of a node that an operator trusts again.
    pub fn end_demotion(&mut self, node: NodeId) {
        self.demotions.retain(|subject| subject.node != node);
    }

    /// Whether the evidence is only a flood that may be an operator's mistake.
    pub(super) fn is_excused(&self, facts: &Facts<'_>, subject: Subject, evidence: &[EvidenceKind]) -> bool {
        self.rules.has(Rule::Patience)
            && facts.excused.contains(&subject.node)
            && !evidence.iter().any(|kind| matches!(kind, EvidenceKind::Contradiction { .. }))
    }
}
