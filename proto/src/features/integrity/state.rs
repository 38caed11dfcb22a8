//! The servers' baselines.
//!
//! **Invariant.** A report changes only its author's baseline, only once, and only as [`Baseline::permits`] allows.

use super::baseline::{Baseline, IntegritySeen, Update};
use crate::codec::versions::MeshVersion;
use crate::command::Outcome;
use crate::evidence;
use crate::id::{Digest, NodeId};
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::limits::{BASELINES_BYTES_MAX, DEPLOYED_MAX};
use crate::reason::{Reason, Refusal};
use crate::report::Report;
use crate::roster::Operator;
use crate::sign::Signed;
use crate::site::Site;
use crate::state::State;
use alloc::{sync::Arc, vec::Vec};

/// The first version that stores baselines.
const SINCE: MeshVersion = MeshVersion(8);

impl State {
    /// Whether the servers compare their files with baselines.
    #[must_use]
    pub fn checks_files(&self) -> bool {
        self.version >= SINCE && self.site.integrity.enabled
    }

    /// What a report says about its server's files, if it was compared with the current baseline.
    #[must_use]
    pub fn integrity_in<'r>(&self, report: &'r Report) -> Option<&'r IntegritySeen> {
        let is_current = |seen: &&IntegritySeen| seen.revision == self.baselines.revision(report.from);
        report.integrity.as_deref().filter(is_current).filter(|_| self.site.integrity.enabled)
    }

    /// The baseline with the updates in `report`, if that is a different one.
    #[must_use]
    pub(crate) fn updated_baseline(&self, report: &Report) -> Option<Baseline> {
        let (seen, before) = (self.integrity_in(report)?, self.baselines.of.get(&report.from));
        if seen.updates.is_empty() && before.is_none_or(|baseline| baseline.is_complete) {
            return None;
        }
        let before = before.cloned().unwrap_or_default();
        let mut baseline = Baseline::clone(&before);
        let permitted = seen.updates.iter().filter(|update| before.permits(update)).cloned();
        let is_full = !baseline.record(permitted, self.baseline_room());
        baseline.is_complete |= is_full || !seen.has_more;
        (baseline != *before).then_some(baseline)
    }

    pub(crate) fn update_baseline(
        &mut self,
        index: u64,
        signed: &Signed<Report>,
    ) -> Result<Outcome, Refusal> {
        let report = evidence::verify(self, signed).ok_or(Reason::BaselineOutdated)?;
        let baseline = self.updated_baseline(&report).ok_or(Reason::BaselineOutdated)?;
        self.baselines.of.insert(report.from, Arc::new(Baseline { revision: index, ..baseline }));
        Ok(Outcome::Done)
    }

    pub(crate) fn accept_files(
        &mut self,
        index: u64,
        node: NodeId,
        updates: Vec<Update>,
        by: &Operator,
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        let before = self.baselines.of.get(&node).ok_or(Reason::NoSuchNode { node })?;
        let mut baseline = Baseline { revision: index, ..Baseline::clone(before) };
        if !baseline.record(updates, self.baseline_room()) {
            return Err(Reason::BaselineFull.into());
        }
        self.baselines.of.insert(node, Arc::new(baseline));
        self.baselines.announced.remove(&node);
        for kind in [IncidentKind::Integrity(node), IncidentKind::Access(node)] {
            self.close(&kind, unix_ms, IncidentText::FilesAccepted { by: by.name.clone() });
        }
        Ok(Outcome::Done)
    }

    pub(crate) fn announce_changes(&mut self, node: NodeId, until_unix_ms: u64) -> Result<Outcome, Refusal> {
        self.members.get(&node).ok_or(Reason::NoSuchNode { node })?;
        self.baselines.announced.retain(|node, _| self.members.contains_key(node));
        self.baselines.announced.insert(node, until_unix_ms);
        Ok(Outcome::Done)
    }

    pub(crate) fn expect_files(&mut self, index: u64, digests: Vec<Digest>) -> Outcome {
        let deployed = &mut self.baselines.deployed;
        deployed.retain(|digest| !digests.contains(digest));
        deployed.extend(digests);
        deployed.drain(..deployed.len().saturating_sub(DEPLOYED_MAX));
        self.revise_baselines(index);
        Outcome::Done
    }

    /// Prepares the baselines for a change of the site.
    pub(crate) fn adapt_baselines(&mut self, index: u64, next: &Site) {
        if !next.integrity.enabled {
            self.baselines.of.clear();
        } else if next.integrity != self.site.integrity {
            self.revise_baselines(index);
        }
    }

    /// Voids all earlier comparisons.
    fn revise_baselines(&mut self, index: u64) {
        self.baselines.of.values_mut().for_each(|baseline| Arc::make_mut(baseline).revision = index);
    }

    pub(crate) fn baseline_room(&self) -> usize {
        BASELINES_BYTES_MAX.saturating_sub(self.baselines.of.values().map(|baseline| baseline.bytes()).sum())
    }
}
