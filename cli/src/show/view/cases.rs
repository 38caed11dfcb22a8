//! Accusations and isolations, with node names instead of IDs.

use crate::agreement::{Agreement, node_name};
use crate::json::{self, Accusation, Accused, Cases, Fence, IsolatedNode};
use crate::words::terminal_safe;
use std::collections::{BTreeMap, BTreeSet};
use stead_proto::features::fence::Fencing;
use stead_proto::id::NodeId;
use stead_proto::isolation::{self, Sanction};
use stead_proto::state::{Authority, State};

pub(crate) fn cases(agreement: &Agreement<'_>, state: &State) -> Cases {
    let electorate = state.electorate();
    Cases {
        needed: electorate.threshold(Sanction::Isolate),
        without_operator: electorate.judges,
        open: open(agreement, state),
        isolated: state.isolations.keys().filter_map(|node| isolated_node(state, *node)).collect(),
    }
}

/// A node's isolation, if it is isolated.
pub(crate) fn isolated_node(state: &State, node: NodeId) -> Option<IsolatedNode> {
    let isolation = state.isolations.get(&node)?;
    let (by, reason, accusations) = match &isolation.by {
        Authority::Operator { name, reason } => {
            (vec![name.to_string()], Some(terminal_safe(reason)), Vec::new())
        }
        Authority::Peers(certificate) => {
            // Accusations are verified before they enter the log.
            let signed = certificate.accusations().iter();
            let all: Vec<_> = signed.filter_map(|signed| signed.verify(state.cluster).ok()).collect();
            let by = all.iter().map(|accusation| state.name_of(accusation.by)).collect();
            (by, None, all.iter().map(|accusation| view(accusation, state.name_of(accusation.by))).collect())
        }
    };
    let fence = state.fences.get(&node).map(|fencing| fence(state, fencing));
    let (node, unix_ms, incident) = (state.name_of(node), isolation.unix_ms, isolation.index);
    Some(IsolatedNode { node, by, reason, testimonies: accusations, unix_ms, fence, incident })
}

fn fence(state: &State, fencing: &Fencing) -> Fence {
    let (word, why) = match fencing.outcome.as_ref().map(|outcome| &outcome.failed) {
        None => ("running", None),
        Some(None) => ("done", None),
        Some(Some(why)) => ("failed", Some(terminal_safe(why))),
    };
    let (by, attempt, epoch) = (state.name_of(fencing.by), fencing.attempt, fencing.epoch);
    Fence { by, attempt, epoch, state: word, why }
}

/// Merges the open cases of all nodes that answered. Skips isolated nodes.
fn open(agreement: &Agreement<'_>, state: &State) -> Vec<Accused> {
    let statuses = agreement.answers.keys().filter_map(|node| agreement.status_of(*node));
    let mut open: BTreeMap<NodeId, (u64, bool, BTreeSet<Accusation>)> = BTreeMap::new();
    for case in statuses.flat_map(|status| &status.cases).filter(|case| !state.is_isolated(case.subject)) {
        let (open_ms, demoted, accusations) = open.entry(case.subject).or_default();
        *open_ms = (*open_ms).max(case.open_ms);
        *demoted |= case.demoted;
        accusations.extend(
            case.testimonies.iter().map(|accusation| view(accusation, node_name(agreement, accusation.by))),
        );
    }
    let accused = |(node, (open_ms, demoted, accusations)): (NodeId, (u64, bool, BTreeSet<Accusation>))| {
        let node = node_name(agreement, node);
        Accused { node, open_ms, demoted, testimonies: accusations.into_iter().collect() }
    };
    open.into_iter().map(accused).collect()
}

fn view(accusation: &isolation::Accusation, by: String) -> Accusation {
    Accusation {
        by,
        sanction: match accusation.sanction {
            Sanction::Demote => json::Sanction::Demote,
            Sanction::Isolate => json::Sanction::Isolate,
        },
        grounds: accusation.grounds.iter().map(|ground| format!("{ground:#}")).collect(),
        evidence: accusation.grounds.iter().map(ToString::to_string).collect(),
        unix_ms: accusation.unix_ms,
    }
}
