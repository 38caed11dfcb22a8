//! Quarantine: a suspicious server keeps running, but nothing is taken from it (rule P16).
//!
//! It is recorded on a certificate of demotion whose accusers all have the server's own signed word, and lasts until an admin ends it.
//! The server stays demoted meanwhile, so it gets an endpoint only if no other server can serve that.
//!
//! **Invariant.** A quarantine is *in force* only while its server is first in no plan. So it never applies to the last server that
//! works, and a holder can send its last changes. A majority of the voters is never in quarantine.

use super::State;
use crate::codec::versions::MeshVersion;
use crate::command::Outcome;
use crate::id::NodeId;
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::isolation::{Accusation, Certificate, EvidenceKind, Verdict};
use crate::reason::{Reason, Refusal};
use crate::roster::Operator;
use crate::rules::Rule;
use alloc::collections::BTreeSet;
use serde::{Deserialize, Serialize};

/// The first mesh version with quarantines.
pub const QUARANTINE_SINCE: MeshVersion = MeshVersion(13);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quarantine {
    /// When it was recorded.
    pub unix_ms: u64,
    pub certificate: Certificate,
}

impl State {
    /// Whether a quarantine of `node` is recorded and in force.
    #[must_use]
    pub fn is_quarantined(&self, node: NodeId) -> bool {
        self.quarantines.contains_key(&node)
            && !self.plans.values().any(|plan| plan.seats.first().is_some_and(|first| first.node == node))
    }

    /// The nodes whose quarantine is in force.
    #[must_use]
    pub fn quarantined(&self) -> BTreeSet<NodeId> {
        self.quarantines.keys().copied().filter(|node| self.is_quarantined(*node)).collect()
    }

    /// The verdict of a certificate, if it begins a quarantine now.
    pub(crate) fn check_quarantine(&self, certificate: &Certificate) -> Result<Verdict, Refusal> {
        let verdict = self.verify_certificate(certificate)?;
        let node = verdict.subject.node;
        // The end of a quarantine changes the electorate, so that earlier accusations cannot begin it again.
        let has_own_word = |accusation: &Accusation| {
            accusation.electorate == self.roster_index
                && (accusation.grounds.iter().copied().any(EvidenceKind::is_own_word)
                    || !Rule::OwnWord.holds())
        };
        let has_room = self.quarantines.len() + self.isolations.len() < self.electorate().budget();
        let is_new = !self.quarantines.contains_key(&node) && !self.is_isolated(node);
        if has_room && is_new && verdict.testimonies.iter().all(has_own_word) {
            Ok(verdict)
        } else {
            Err(Reason::QuarantineUnjustified { node: self.name_of(node) }.into())
        }
    }

    pub(super) fn quarantine(
        &mut self,
        index: u64,
        certificate: Certificate,
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        let verdict = self.check_quarantine(&certificate)?;
        let node = verdict.subject.node;
        let kind = IncidentKind::Quarantined(node);
        self.note(index, &kind, unix_ms, IncidentText::Quarantined { node: self.name_of(node) });
        for accusation in &verdict.testimonies {
            self.note(index, &kind, accusation.unix_ms, self.accusation_line(accusation));
        }
        self.quarantines.insert(node, Quarantine { unix_ms, certificate });
        self.discard_recent_deliveries(node, unix_ms);
        self.distrust_releases_of(index, node, unix_ms);
        Ok(Outcome::Done)
    }

    pub(super) fn end_quarantine(
        &mut self,
        index: u64,
        node: NodeId,
        by: &Operator,
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        let name = self.name_of(node);
        self.quarantines.remove(&node).ok_or_else(|| Reason::NotQuarantined { node: name.clone() })?;
        self.roster_index = index;
        self.close(
            &IncidentKind::Quarantined(node),
            unix_ms,
            IncidentText::QuarantineEnded { by: by.name.clone(), node: name },
        );
        Ok(Outcome::Done)
    }
}
