//! Self-reports: reports in which a node's own detectors confirm that it sends a flood.
//!
//! **Invariant.** A self-report counts after it has lasted for [`CONFESSED_FOR`] without a break. The
//! evidence is the first signed report after that. One clean report withdraws it, unless peers have already
//! acted on it.

use crate::detect::Level;
use crate::flood::monitor::TrafficSeen;
use crate::id::NodeId;
use crate::isolation::Ground;
use crate::report::{self, Report};
use crate::sign::Signed;
use crate::state::State;
use crate::time::{Instant, Span};
use alloc::{collections::BTreeMap, vec::Vec};
use core::net::IpAddr;

/// How long a node must report its own flood before peers act. An operator's brief port scan must not count.
const CONFESSED_FOR: Span = Span::from_ms(1_000);
/// How long a self-report counts after the node's last report.
const LASTS: Span = Span::from_ms(10_000);

/// The current self-report of each peer.
#[derive(Debug, Default)]
pub(crate) struct SelfReports(BTreeMap<NodeId, Confession>);

#[derive(Debug)]
struct Confession {
    first: Instant,
    last: Instant,
    /// The first report after [`CONFESSED_FOR`].
    sworn: Option<Signed<Report>>,
    /// The source address of the connection that delivered the last report.
    at: Option<IpAddr>,
}

impl SelfReports {
    /// Records a verified report that was sent from `at`. Returns whether it yields new evidence.
    pub(crate) fn note(
        &mut self,
        now: Instant,
        report: &Report,
        at: Option<IpAddr>,
        signed: &Signed<Report>,
    ) -> bool {
        if !confesses(&report.traffic) {
            self.0.remove(&report.from);
            return false;
        }
        let begun = Confession { first: now, last: now, sworn: None, at };
        let confession = self.0.entry(report.from).or_insert(begun);
        (confession.last, confession.at) = (now, at);
        let counts = now.since(confession.first) >= CONFESSED_FOR && confession.sworn.is_none();
        if counts {
            confession.sworn = Some(signed.clone());
        }
        counts
    }

    /// How many peers report a flood, however briefly. One that has gone silent counts for [`LASTS`].
    pub(crate) fn count(&self, now: Instant) -> usize {
        self.0.values().filter(|confession| now.since(confession.last) < LASTS).count()
    }

    /// The evidence from a self-report: the report, and whether it came from a roster address.
    pub(crate) fn grounds(&self, now: Instant, state: &State, node: NodeId) -> Vec<Ground> {
        let fresh = |confession: &&Confession| now.since(confession.last) < LASTS;
        let Some(confession) = self.0.get(&node).filter(fresh) else { return Vec::new() };
        let Some(signed) = &confession.sworn else { return Vec::new() };
        let mut grounds = Vec::from([Ground::Confession { report: report::link(signed) }]);
        let mut homes = state.members.get(&node).into_iter().flat_map(|member| &member.addresses);
        if confession.at.is_some_and(|at| homes.any(|home| home.ip().to_canonical() == at)) {
            grounds.push(Ground::AtHome);
        }
        grounds
    }

    /// The report that this node uses as evidence against `node`.
    pub(crate) fn sworn(&self, node: NodeId) -> Option<&Signed<Report>> {
        self.0.get(&node)?.sworn.as_ref()
    }

    pub(crate) fn retain(&mut self, belongs: impl Fn(NodeId) -> bool) {
        self.0.retain(|node, _| belongs(*node));
    }
}

/// Whether a node's own detectors confirm an ongoing flood.
pub(crate) fn confesses(traffic: &TrafficSeen) -> bool {
    let flood = traffic.flood.as_ref();
    flood.is_some_and(|flood| flood.ended_unix_ms.is_none() && flood.worst == Level::Convict)
}
