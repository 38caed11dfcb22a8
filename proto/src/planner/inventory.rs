//! The inventory: the observed condition of the mesh, built from all nodes' reports.
//!
//! The planner compares it with the desired condition in the replicated state.

use crate::id::{Name, NodeId};
use crate::liveness::Liveness;
pub use crate::report::serves;
use crate::report::{Report, ServiceSeen};
use crate::sign::Signed;
use crate::site::{EndpointSpec, Site};
use crate::time::Span;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;

/// The observed condition of one node.
#[derive(Clone, Debug)]
pub struct NodeNow {
    pub liveness: Liveness,
    /// How long `liveness` has had this value.
    pub since: Span,
    /// Its latest report, verified.
    pub report: Arc<Report>,
    /// The same report with its signature, for use as evidence.
    pub signed: Arc<Signed<Report>>,
}

/// The observed condition of all nodes.
#[derive(Clone, Debug, Default)]
pub struct Inventory {
    /// Those that have reported since this agent started.
    pub nodes: BTreeMap<NodeId, NodeNow>,
    /// The other members, with the time for which no observer has reached them.
    pub unheard: BTreeMap<NodeId, Span>,
}

impl Inventory {
    /// Whether a node is up and all services of `spec` are healthy on it.
    #[must_use]
    pub fn is_ready(&self, node: NodeId, spec: &EndpointSpec) -> bool {
        self.nodes
            .get(&node)
            .is_some_and(|found| found.liveness == Liveness::Up && serves(&found.report, spec))
    }

    /// Whether a node reports that an endpoint's pages fail there, or are not the site's.
    #[must_use]
    pub fn has_bad_pages(&self, node: NodeId, endpoint: &Name) -> bool {
        self.live_report(node).is_some_and(|report| report.has_bad_pages(endpoint))
    }

    /// Whether most other nodes reach `node`.
    #[must_use]
    pub fn is_up(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|found| found.liveness == Liveness::Up)
    }

    /// Whether a node has been silent for `span`. A leader that has just started knows nothing of it yet.
    #[must_use]
    pub fn is_lost(&self, node: NodeId, span: Span) -> bool {
        self.live_report(node).is_none()
            && self.nodes.get(&node).map_or_else(
                || self.nodes.values().all(|node| node.since >= span),
                |found| found.since >= span,
            )
    }

    /// The signed reports of nodes that are up, as evidence.
    #[must_use]
    pub fn evidence(&self, of: &BTreeSet<NodeId>) -> alloc::vec::Vec<Signed<Report>> {
        self.nodes
            .iter()
            .filter(|(id, node)| of.contains(id) && node.liveness == Liveness::Up)
            .map(|(_, node)| Signed::clone(&node.signed))
            .collect()
    }

    /// The reports of all nodes that are up.
    pub fn live_reports(&self) -> impl Iterator<Item = &Report> {
        self.nodes.values().filter(|node| node.liveness == Liveness::Up).map(|found| &*found.report)
    }

    /// The report of `node`, if it is up.
    #[must_use]
    pub fn live_report(&self, node: NodeId) -> Option<&Report> {
        self.nodes.get(&node).filter(|found| found.liveness == Liveness::Up).map(|found| &*found.report)
    }

    /// The report of a node that is up and holds the endpoint.
    #[must_use]
    pub fn holder(&self, endpoint: &Name) -> Option<&Report> {
        self.live_reports().find(|report| report.holds(endpoint))
    }

    /// The reports of those of `nodes` that are up.
    pub fn reports_of_live<'a>(&'a self, nodes: &'a BTreeSet<NodeId>) -> impl Iterator<Item = &'a Report> {
        self.live_reports().filter(|report| nodes.contains(&report.from))
    }

    /// The services that a node reports as down, each with the reason.
    pub fn down<'a>(&'a self, node: NodeId, site: &'a Site) -> impl Iterator<Item = (&'a Name, &'a str)> {
        let report =
            self.nodes.get(&node).filter(|found| found.liveness == Liveness::Up).map(|found| &*found.report);
        report.into_iter().flat_map(|report| &report.services).filter_map(|(name, seen)| match seen {
            ServiceSeen::Down(reason) if site.services.contains_key(name) => Some((name, reason.as_str())),
            ServiceSeen::Down(_) | ServiceSeen::Unknown | ServiceSeen::Healthy | ServiceSeen::Ailing(_) => {
                None
            }
        })
    }
}
