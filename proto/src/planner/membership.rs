//! Proposes voter changes: a voter that is unreachable, or has a full disk, loses its vote until that ends.

use crate::command::Command;
use crate::config::{Change, Confirmation};
use crate::id::NodeId;
use crate::incident_text::Cause;
use crate::inventory::Inventory;
use crate::report::Report;
use crate::sentences::stored;
use crate::state::State;
use crate::time::Span;
use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

/// At most one change, with its cause, and only one that `apply` will accept.
pub(super) fn next(state: &State, inventory: &Inventory) -> Option<(Change, Cause)> {
    let wanted = wanted(state, inventory);
    if wanted.is_empty() {
        return None;
    }
    let reports: BTreeMap<NodeId, Report> =
        inventory.live_reports().map(|report| (report.from, report.clone())).collect();
    let confirmations: Vec<Confirmation> = reports.values().map(Report::confirmation).collect();
    let acceptable = |change: &Change| {
        let index = state.applied.saturating_add(1);
        state.check_change(*change, &reports).is_ok()
            && state.config.next(index, *change, &confirmations).is_ok()
    };
    wanted.into_iter().find(|(change, _)| acceptable(change))
}

pub(super) fn plan(state: &State, inventory: &Inventory, unix_ms: u64) -> Option<Command> {
    let (change, cause) = next(state, inventory)?;
    // Attach only the reports of the voters and of the affected node: more may not fit in one command.
    let subject = match change {
        Change::Add(node) | Change::Remove(node) | Change::EnterPair(node) => Some(node),
        Change::LeavePair | Change::EnterTiebreak(_) => None,
    };
    let heard: BTreeSet<NodeId> = state.config.voters.iter().copied().chain(subject).collect();
    let reports = inventory.evidence(&heard);
    let (reason, cause) = stored(state.version, cause);
    Some(Command::Voters { change, reports, reason, unix_ms, cause })
}

/// The desirable changes, highest priority first.
fn wanted(state: &State, inventory: &Inventory) -> Vec<(Change, Cause)> {
    let config = &state.config;
    let mut changes = Vec::new();
    for node in config.voters.iter().filter(|node| !state.wants_vote(**node)) {
        let why = if state.is_isolated(*node) { Cause::IsIsolated } else { Cause::VoteTaken };
        changes.push((Change::Remove(*node), why));
    }
    let (three, holder) = (state.three_voters(), state.only_holder());
    // While the holder votes alone, its loss stops the site. So those votes return with their servers.
    let settled =
        if three.is_some() { Span::ZERO } else { Span::from_ms(state.site.charter.promote_after_ms.into()) };
    let returned = |node: &NodeId| {
        let up = inventory.is_up(*node);
        up && inventory.nodes.get(node).is_some_and(|found| found.since >= settled)
    };
    let is_there =
        |node: &NodeId| if config.voters.contains(node) { inventory.is_up(*node) } else { returned(node) };
    let mut missing: Vec<NodeId> = state
        .members
        .keys()
        .copied()
        .filter(|node| state.wants_vote(*node) && !config.voters.contains(node) && returned(node))
        .collect();
    if let Some(three) = three.as_ref().filter(|three| three.iter().any(|node| !is_there(node))) {
        // With two voters, the holder would need the other one again.
        missing.retain(|node| Some(*node) == holder || !holder.is_some_and(|holder| three.contains(&holder)));
        let others = config.voters.iter().filter(|node| Some(**node) != holder);
        changes.extend(others.map(|node| (Change::Remove(*node), Cause::HolderSuffices)));
    }
    if let [only] = Vec::from_iter(&config.voters)[..] {
        missing.retain(|node| can_share_majority(state, inventory, *node, *only));
    }
    changes.extend(missing.iter().map(|node| (Change::Add(*node), Cause::CaughtUp)));
    let has_tiebreaker = config.tiebreaker.or(state.wanted_tiebreaker()).is_some();
    let mode = if has_tiebreaker { tiebreak } else { pair };
    let of_mode = mode(state, !missing.is_empty());
    changes.extend(of_mode.filter(|(change, _)| three.is_none() || *change == Change::LeavePair));
    let gone = config.voters.iter().filter(|node| !inventory.is_up(**node));
    changes.extend(gone.map(|node| (Change::Remove(*node), Cause::Unreached)));
    let full = inventory.reports_of_live(&config.voters).filter(|report| report.full_ms().is_some());
    changes.extend(
        full.map(|report| {
            (Change::Remove(report.from), Cause::DiskFull { node: state.name_of(report.from) })
        }),
    );
    changes
}

/// The second voter is needed for every lease and every entry, also for the one that would take its vote again. That others hear it does
/// not show that it hears them.
fn can_share_majority(state: &State, inventory: &Inventory, node: NodeId, only_voter: NodeId) -> bool {
    let Some(report) = inventory.live_report(node) else { return false };
    let hears = |other: NodeId| other == node || report.hears(other);
    report.log.applied >= state.config.index && hears(only_voter) && report.log.leader.is_some_and(hears)
}

/// The tiebreaker applies while there are exactly two voters and both are to keep their votes.
fn tiebreak(state: &State, growing: bool) -> Option<(Change, Cause)> {
    let (config, wanted) = (&state.config, state.wanted_tiebreaker());
    let shrinking = config.voters.iter().any(|voter| !state.wants_vote(*voter));
    let is_on = config.pair.is_some() || config.tiebreaker.is_some();
    let cause = match is_on {
        true if growing => Cause::ThirdVoter,
        true if shrinking => Cause::VoteTaken,
        true if config.tiebreaker != wanted => Cause::TiebreakerChanged,
        false if config.voters.len() == 2 && !growing && !shrinking => {
            return Some((Change::EnterTiebreak(wanted?), Cause::TwoVoters));
        }
        true | false => return None,
    };
    Some((Change::LeavePair, cause))
}

/// Two-voter mode is on while there are exactly two voters and one of them is first in every plan.
fn pair(state: &State, growing: bool) -> Option<(Change, Cause)> {
    let only = state.only_holder();
    match state.config.pair {
        Some(_) if growing => Some((Change::LeavePair, Cause::ThirdVoter)),
        Some(alone) if only != Some(alone) => Some((Change::LeavePair, Cause::EndpointMoves)),
        None if state.config.voters.len() == 2 && !growing => {
            let holder = only.filter(|node| state.config.voters.contains(node))?;
            Some((Change::EnterPair(holder), Cause::TwoVoters))
        }
        Some(_) | None => None,
    }
}
