//! Records isolations, which peers decide with a certificate or an operator with a command.
//!
//! An isolated node stays in the roster until an operator removes it, so the electorate never shrinks by
//! itself (rule P5). The node never returns with the same key.
//!
//! **Invariant.** An isolation is never reverted here. None is accepted that would leave the voters without a
//! majority, or exceed the number of nodes that the policy lets peers isolate.

use super::State;
use crate::command::Outcome;
use crate::id::{Name, NodeId};
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::isolation::{Accusation, AccusationVerifier, Certificate, Electorate, Rules, Sanction, Verdict};
use crate::reason::{Reason, Refusal};
use crate::roster::{Member, Operator};
use crate::rules::Rule;
use crate::sentences::Listed;
use crate::text::bounded_text;
use alloc::{collections::BTreeSet, string::String};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Isolation {
    /// The log index at which it was recorded; the peers may have acted earlier.
    pub index: u64,
    /// When it was recorded.
    pub unix_ms: u64,
    pub by: Authority,
}

/// The party that decided an isolation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Authority {
    /// An isolation quorum.
    Peers(Certificate),
    Operator {
        name: Name,
        reason: String,
    },
}

impl State {
    #[must_use]
    pub fn is_isolated(&self, node: NodeId) -> bool {
        self.isolations.contains_key(&node)
    }

    /// The members that are not isolated.
    pub fn trusted(&self) -> impl Iterator<Item = NodeId> {
        self.members.keys().copied().filter(|node| !self.is_isolated(*node))
    }

    /// The desired Raft voters and learners.
    #[must_use]
    pub fn wanted_members(&self) -> (BTreeSet<NodeId>, BTreeSet<NodeId>) {
        let voters = self.config.voters.clone();
        let learners = self.trusted().filter(|node| !voters.contains(node)).collect();
        (voters, learners)
    }

    /// The nodes that may accuse and those that may be accused, by the roles that the operators assigned.
    #[must_use]
    pub fn electorate(&self) -> Electorate {
        let judges = |member: &Member| {
            if Rule::Electorate.holds() {
                member.role.votes()
            } else {
                self.config.voters.contains(&member.id)
            }
        };
        let key = |voters: bool| {
            let members = self.members.values().filter(move |member| judges(member) == voters);
            members.map(|member| (member.id, member.key)).collect()
        };
        Electorate {
            index: self.roster_index,
            voters: key(true),
            others: key(false),
            judges: self.site.charter.isolate,
            version: self.version,
        }
    }

    /// The verdict of a certificate, if it may be recorded now.
    ///
    /// # Errors
    /// The [`Refusal`] that `apply` would return.
    pub fn check_certificate(&self, certificate: &Certificate) -> Result<Verdict, Refusal> {
        let verdict = self.verify_certificate(certificate)?;
        if verdict.sanction != Sanction::Isolate {
            return Err(Reason::CertificateIsolatesNobody.into());
        }
        self.check_isolable(verdict.subject.node)?;
        Ok(verdict)
    }

    pub(super) fn verify_certificate(&self, certificate: &Certificate) -> Result<Verdict, Refusal> {
        let electorate = self.electorate();
        let isolated: BTreeSet<NodeId> = self.isolations.keys().copied().collect();
        let verifier = AccusationVerifier {
            cluster: self.cluster,
            electorate: &electorate,
            isolated: &isolated,
            rules: Rules::SOUND,
        };
        Ok(certificate.verify(&verifier).map_err(|why| Reason::Certificate { why })?)
    }

    pub(super) fn isolate_by_certificate(
        &mut self,
        index: u64,
        certificate: Certificate,
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        let verdict = self.check_certificate(&certificate)?;
        let node = verdict.subject.node;
        let kind = IncidentKind::Isolated(node);
        self.note(index, &kind, unix_ms, IncidentText::IsolatedByPeers { node: self.name_of(node) });
        for accusation in &verdict.testimonies {
            self.note(index, &kind, accusation.unix_ms, self.accusation_line(accusation));
        }
        self.isolations.insert(node, Isolation { index, unix_ms, by: Authority::Peers(certificate) });
        self.quarantines.remove(&node);
        self.discard_recent_deliveries(node, unix_ms);
        self.distrust_releases_of(index, node, unix_ms);
        Ok(Outcome::Done)
    }

    pub(super) fn isolate_by_operator(
        &mut self,
        index: u64,
        node: NodeId,
        reason: &str,
        by: &Operator,
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        self.check_isolable(node)?;
        let voters = &self.config.voters;
        let stay = voters.iter().filter(|voter| **voter != node && !self.is_isolated(**voter)).count();
        if voters.contains(&node) && 2 * stay <= voters.len() {
            return Err(Reason::TooFewWithout { node: self.name_of(node) }.into());
        }
        let reason = bounded_text(reason);
        let (by, name) = (by.name.clone(), self.name_of(node));
        let isolated =
            IncidentText::IsolatedByOperator { by: by.clone(), node: name, reason: reason.clone() };
        self.note(index, &IncidentKind::Isolated(node), unix_ms, isolated);
        let by = Authority::Operator { name: by, reason };
        self.isolations.insert(node, Isolation { index, unix_ms, by });
        self.quarantines.remove(&node);
        self.discard_recent_deliveries(node, unix_ms);
        self.distrust_releases_of(index, node, unix_ms);
        Ok(Outcome::Done)
    }

    fn check_isolable(&self, node: NodeId) -> Result<(), Refusal> {
        if !self.members.contains_key(&node) {
            return Err(Reason::NoSuchNode { node }.into());
        }
        if self.is_isolated(node) {
            return Err(Reason::IsolatedAlready { node: self.name_of(node) }.into());
        }
        Ok(())
    }

    /// The incident line for one accusation.
    pub(crate) fn accusation_line(&self, accusation: &Accusation) -> IncidentText {
        IncidentText::Testifies {
            by: self.name_of(accusation.by),
            grounds: Listed(accusation.grounds.clone()),
        }
    }
}
