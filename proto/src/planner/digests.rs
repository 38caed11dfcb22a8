//! Detects diverged state. A node whose state differs from the majority's replaces it with theirs.
//!
//! Equal logs produce equal states. A difference means faulty memory, a bug in a release, or a leader that
//! sent one follower a different log.
//!
//! **Invariant.** Only digests of the same entry are compared, and only a majority of voters defines the
//! correct one. A single lying node cannot make another node reload its state.

use crate::id::NodeId;
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::inventory::Inventory;
use crate::report::Report;
use crate::sentences::has_codes;
use crate::state::State;
use alloc::{collections::BTreeMap, vec::Vec};

pub(super) fn current(
    state: &State,
    inventory: &Inventory,
    node: NodeId,
) -> Option<(IncidentKind, IncidentText)> {
    let differs = differs(state, inventory.live_reports(), node)?;
    differs.then(|| (IncidentKind::Diverged(node), IncidentText::Diverged { node: state.name_of(node) }))
}

/// Whether a node's state differs from that of a majority of voters. `None` if no majority agrees at the
/// node's applied index, or if the mesh version is too old for a reload.
#[must_use]
pub(crate) fn differs<'a>(
    state: &State,
    reports: impl Iterator<Item = &'a Report>,
    node: NodeId,
) -> Option<bool> {
    let reports: Vec<&Report> = reports.filter(|_| has_codes(state.version)).collect();
    let own = reports.iter().find(|report| report.from == node)?.log;
    let mut voters: BTreeMap<[u8; 32], usize> = BTreeMap::new();
    let is_voter = |report: &&&Report| state.config.voters.contains(&report.from);
    for report in reports.iter().filter(is_voter).filter(|report| report.log.applied == own.applied) {
        *voters.entry(report.log.digest).or_default() += 1;
    }
    let (common, _) = voters.into_iter().find(|(_, count)| *count >= state.config.majority())?;
    Some(common != own.digest)
}
