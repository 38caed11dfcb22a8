//! Failure detection over the reachability matrix.
//!
//! Every node with a fresh report is an observer, so one broken link does not make a node count as lost.
//! (Multiple observers are an idea from Rapid, USENIX ATC 2018.) A takeover does not wait for this result:
//! the holder's lease expires by itself.

use crate::id::NodeId;
use crate::report::Report;
use crate::sign::Signed;
use crate::time::{Instant, Span};
use alloc::{collections::BTreeMap, sync::Arc};
use serde::{Deserialize, Serialize};

/// The latest report of a node and its arrival time.
#[derive(Clone, Debug)]
pub struct Row {
    pub received: Instant,
    pub report: Arc<Report>,
    /// The same report with its signature.
    pub signed: Arc<Signed<Report>>,
}

/// A node's reachability, combined over all observers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Liveness {
    /// At least half of the observers reach it.
    Up,
    /// Only a minority reaches it.
    Cut,
    /// No observer reaches it.
    Lost,
}

/// The liveness of `node` as seen by `me`. An observation stays fresh for `patience`.
#[must_use]
pub fn judge(
    node: NodeId,
    me: NodeId,
    now: Instant,
    patience: Span,
    heard_by_me: Option<Instant>,
    rows: &BTreeMap<NodeId, Row>,
) -> Liveness {
    let mine = node == me || heard_by_me.is_some_and(|at| now.since(at) < patience);
    let others = rows
        .iter()
        .filter(|(observer, row)| {
            **observer != node && **observer != me && now.since(row.received) < patience
        })
        .map(|(_, row)| reaches(row, node, now, patience));
    let (mut observers, mut reached) = (1_usize, usize::from(mine));
    for reaches in others {
        observers += 1;
        reached += usize::from(reaches);
    }
    match reached {
        0 => Liveness::Lost,
        n if 2 * n > observers || node == me => Liveness::Up,
        // In a tie, trust the observers that reach it.
        n if 2 * n == observers => Liveness::Up,
        _ => Liveness::Cut,
    }
}

/// Whether the author of a report has heard from `node` within `patience` before `now`.
pub(crate) fn reaches(row: &Row, node: NodeId, now: Instant, patience: Span) -> bool {
    let age = now.since(row.received);
    row.report
        .reach
        .iter()
        .any(|(to, reach)| *to == node && age.plus(Span::from_ms(reach.heard_ms_ago.into())) < patience)
}
