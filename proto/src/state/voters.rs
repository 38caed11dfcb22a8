//! Voter changes that the policy permits and signed reports justify (rules P1, P2, P5).

use super::State;
use crate::codec::versions::MeshVersion;
use crate::command::Outcome;
use crate::config::{Change, Confirmation};
use crate::id::NodeId;
use crate::incident::IncidentKind;
use crate::incident_text::{Cause, IncidentText};
use crate::limits::{CAUGHT_UP_ENTRIES, PATIENCE};
use crate::marks::Mark;
use crate::reason::{Reason, Refusal};
use crate::report::{Reach, Report};
use crate::sign::Signed;
use crate::{dns, evidence};
use alloc::{collections::BTreeMap, vec::Vec};

/// The first mesh version with tiebreakers.
const TIEBREAKERS: MeshVersion = MeshVersion(4);

impl State {
    pub(super) fn voters(
        &mut self,
        index: u64,
        change: Change,
        reports: &[Signed<Report>],
        cause: Cause,
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        let reports = evidence::verified(self, reports);
        self.check_change(change, &reports)?;
        let confirmations: Vec<Confirmation> = reports.values().map(Report::confirmation).collect();
        let next = self.config.next(index, change, &confirmations);
        self.config = next.map_err(|why| Reason::VotersUnsettled { why })?;
        if self.config.voters.len() == 1 && self.three_voters().is_some() {
            Mark::VotesAlone.hit();
        }
        let changed = match change {
            Change::Add(node) => IncidentText::VotesNow { node: self.name_of(node), cause },
            Change::Remove(node) => IncidentText::VotesNoMore { node: self.name_of(node), cause },
            Change::EnterPair(node) => IncidentText::MayGoOnAlone { node: self.name_of(node), cause },
            Change::LeavePair => IncidentText::NobodyAlone { cause },
            Change::EnterTiebreak(_) => IncidentText::TiebreakerDecides {
                host: self.site.tiebreaker().map(|(_, host)| host.into()).unwrap_or_default(),
            },
        };
        self.note(index, &IncidentKind::Voters, unix_ms, changed);
        Ok(Outcome::Done)
    }

    /// Checks that roles and policy permit a change, given these verified reports.
    ///
    /// # Errors
    /// A [`Reason`] that names the unmet condition.
    pub fn check_change(&self, change: Change, reports: &BTreeMap<NodeId, Report>) -> Result<(), Reason> {
        let charter = &self.site.charter;
        if let Change::Remove(node) = change
            && !self.can_do_without(node, reports)
        {
            return Err(Reason::RemovalTooFewLeft { node: self.name_of(node) });
        }
        match change {
            Change::Remove(node) if !self.wants_vote(node) => Ok(()),
            Change::Remove(node) if self.next_to_leave_holder(reports) == Some(node) => Ok(()),
            Change::Remove(node) => {
                let silent = |reach: &Reach| {
                    charter.demote_after_ms > 0 && reach.heard_ms_ago >= charter.demote_after_ms
                };
                let is_full = charter.demote_after_ms > 0
                    && reports.get(&node).is_some_and(Report::stores_nothing)
                    && self.is_full_for(node, charter.demote_after_ms, &Vec::from_iter(reports.values()));
                if self.config.voters.len() <= usize::from(charter.voters_min) {
                    Err(Reason::RemovalBelowCharter { node: self.name_of(node) })
                } else if !is_full && !self.most_see(node, reports.values(), silent) {
                    Err(Reason::RemovalTooEarly { node: self.name_of(node) })
                } else {
                    Ok(())
                }
            }
            Change::Add(node) if !self.wants_vote(node) => {
                Err(Reason::VoteUnwanted { node: self.name_of(node) })
            }
            Change::Add(node) => {
                let present = |reach: &Reach| u64::from(reach.heard_ms_ago) < PATIENCE.as_ms();
                // A new node must have applied its own admission, however short the log is.
                let caught_up = |report: &Report| {
                    report.log.applied >= self.roster_index
                        && report.log.applied.saturating_add(CAUGHT_UP_ENTRIES) >= self.applied
                };
                let said = reports.get(&node);
                if said.is_some_and(Report::stores_nothing) {
                    Err(Reason::VoteWithoutDisk { node: self.name_of(node) })
                } else if said.is_some_and(caught_up)
                    && (self.most_see(node, reports.values(), present) || self.may_be_third(node, reports))
                {
                    Ok(())
                } else {
                    Err(Reason::VoteTooEarly { node: self.name_of(node) })
                }
            }
            Change::EnterPair(node) if !charter.pair => {
                Err(Reason::PairForbidden { node: self.name_of(node) })
            }
            Change::EnterTiebreak(record) if self.wanted_tiebreaker() != Some(record) => {
                Err(Reason::TiebreakerUnwanted)
            }
            Change::EnterPair(_) | Change::LeavePair | Change::EnterTiebreak(_) => Ok(()),
        }
    }

    /// The fingerprint of the site's tiebreaker, if the mesh version supports tiebreakers.
    #[must_use]
    pub fn wanted_tiebreaker(&self) -> Option<u64> {
        let (dns, host) = self.site.tiebreaker().filter(|_| self.version >= TIEBREAKERS)?;
        Some(dns::fingerprint(dns, host))
    }

    /// Whether a node has a voting role and is not isolated.
    #[must_use]
    pub fn wants_vote(&self, node: NodeId) -> bool {
        self.members.get(&node).is_some_and(|member| member.role.votes()) && !self.is_isolated(node)
    }

    /// Whether the reporting voters would be a majority without `node`.
    fn can_do_without(&self, node: NodeId, reports: &BTreeMap<NodeId, Report>) -> bool {
        let staying = || self.config.voters.iter().filter(|voter| **voter != node);
        let answering = staying().filter(|voter| reports.contains_key(voter)).count();
        answering > staying().count() / 2
    }

    /// Whether the reports of a majority of voters show this about `node`. Its own does not count.
    pub(crate) fn most_see<'a>(
        &self,
        node: NodeId,
        reports: impl IntoIterator<Item = &'a Report>,
        sees: impl Fn(&Reach) -> bool,
    ) -> bool {
        let others = reports
            .into_iter()
            .filter(|report| report.from != node && self.config.voters.contains(&report.from));
        let agreeing =
            others.filter(|other| other.reach.iter().any(|(to, reach)| *to == node && sees(reach)));
        agreeing.count() >= self.config.majority()
    }
}
