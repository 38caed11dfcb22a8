//! Evidence: signed reports, counted inside `apply`.
//!
//! **Invariant.** A node counts once, and only if the roster has it under the signing key, it is not
//! isolated, and its signature is valid for this mesh.

use crate::id::{Name, NodeId};
use crate::plan::Epoch;
use crate::report::Report;
use crate::sign::Signed;
use crate::state::State;
use alloc::{collections::BTreeMap, vec::Vec};

/// The latest valid report of each node in `signed`.
#[must_use]
pub fn verified(state: &State, signed: &[Signed<Report>]) -> BTreeMap<NodeId, Report> {
    let mut reports: BTreeMap<NodeId, Report> = BTreeMap::new();
    for report in signed.iter().filter_map(|signed| verify(state, signed)) {
        let newer =
            |known: &Report| (report.incarnation, report.sequence) > (known.incarnation, known.sequence);
        if reports.get(&report.from).is_none_or(newer) {
            reports.insert(report.from, report);
        }
    }
    reports
}

/// The report, if its signature is valid and made by the node that it names.
#[must_use]
pub fn verify(state: &State, signed: &Signed<Report>) -> Option<Report> {
    let report = state.verify(signed).ok()?;
    let member = state.members.get(&report.from).filter(|member| !state.is_isolated(member.id))?;
    (member.key == signed.claimed_signer()).then_some(report)
}

/// The voters that have promised `endpoint` to `node` under a later epoch of the plan `parent`.
#[must_use]
pub fn promised_to<'a>(
    reports: impl IntoIterator<Item = &'a Report>,
    endpoint: &Name,
    parent: u64,
    node: NodeId,
) -> Vec<NodeId> {
    let later = |epoch: Epoch| epoch.plan == parent && epoch.rank > 0;
    reports
        .into_iter()
        .filter(|report| {
            report.leases.iter().any(|lease| {
                lease.endpoint == *endpoint
                    && lease.promised.is_some_and(|(to, epoch)| to == node && later(epoch))
            })
        })
        .map(|report| report.from)
        .collect()
}
