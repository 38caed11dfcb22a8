//! Self-reports: reports in which a node's own detectors confirm that it sends a flood.
//!
//! **Invariant.** A self-report counts after it has lasted for [`COUNTS_AFTER`] without a break. The
//! evidence is the first signed report after that. One clean report withdraws it, unless peers have already
//! acted on it.

use crate::detect::Level;
use crate::flood::monitor::TrafficSeen;
use crate::id::NodeId;
use crate::isolation::{DEMOTED, EvidenceKind};
use crate::report::{self, Report};
use crate::sign::Signed;
use crate::state::State;
use crate::time::{Instant, Span};
use alloc::{collections::BTreeMap, vec::Vec};
use core::net::IpAddr;

/// How long a node must report its own flood before peers act. An operator's brief port scan must not count.
const COUNTS_AFTER: Span = Span::from_ms(1_000);
/// How long a self-report counts after the node's last report.
const LASTS: Span = Span::from_ms(10_000);

#[derive(Debug, Default)]
pub(crate) struct SelfReports {
    current: BTreeMap<NodeId, SelfReport>,
    /// When each peer's first self-report counted, and when its last one did.
    counted: BTreeMap<NodeId, (Instant, Instant)>,
}

#[derive(Debug)]
struct SelfReport {
    first: Instant,
    last: Instant,
    /// The first report after [`COUNTS_AFTER`].
    signed_report: Option<Signed<Report>>,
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
        state: &State,
    ) -> bool {
        // A flood that returns counts from the first one, for as long as that has any consequence.
        let is_forgotten = |(_, last): &(Instant, Instant)| {
            now.since(*last) >= DEMOTED && !state.quarantines.contains_key(&report.from)
        };
        if self.counted.get(&report.from).is_some_and(is_forgotten) {
            self.counted.remove(&report.from);
        }
        if !reports_flood(&report.traffic) {
            self.current.remove(&report.from);
            return false;
        }
        let begun = SelfReport { first: now, last: now, signed_report: None, at };
        let self_report = self.current.entry(report.from).or_insert(begun);
        (self_report.last, self_report.at) = (now, at);
        let counts = now.since(self_report.first) >= COUNTS_AFTER && self_report.signed_report.is_none();
        if counts {
            self_report.signed_report = Some(signed.clone());
        }
        if self_report.signed_report.is_some() {
            self.counted.entry(report.from).or_insert((now, now)).1 = now;
        }
        counts
    }

    /// When the first flood of `node` began to count that is not forgotten yet.
    pub(crate) fn first_flood(&self, node: NodeId) -> Option<Instant> {
        self.counted.get(&node).map(|(first, _)| *first)
    }

    /// How many peers report a flood, however briefly. One that has gone silent counts for [`LASTS`].
    pub(crate) fn count(&self, now: Instant) -> usize {
        self.current.values().filter(|self_report| now.since(self_report.last) < LASTS).count()
    }

    /// The evidence from a self-report: the report, and whether it came from a roster address.
    pub(crate) fn evidence(&self, now: Instant, state: &State, node: NodeId) -> Vec<EvidenceKind> {
        // Malware must not escape its isolation by ending the agent.
        let fresh = |self_report: &&SelfReport| {
            now.since(self_report.last) < LASTS || state.quarantines.contains_key(&node)
        };
        let Some(self_report) = self.current.get(&node).filter(fresh) else { return Vec::new() };
        let Some(signed) = &self_report.signed_report else { return Vec::new() };
        let mut evidence = Vec::from([EvidenceKind::Confession { report: report::link(signed) }]);
        if self_report.at.zip(state.members.get(&node)).is_some_and(|(at, member)| member.has_address(at)) {
            evidence.push(EvidenceKind::AtHome);
        }
        evidence
    }

    /// The report that this node uses as evidence against `node`.
    pub(crate) fn signed_report(&self, node: NodeId) -> Option<&Signed<Report>> {
        self.current.get(&node)?.signed_report.as_ref()
    }

    pub(crate) fn retain(&mut self, belongs: impl Fn(NodeId) -> bool) {
        self.current.retain(|node, _| belongs(*node));
        self.counted.retain(|node, _| belongs(*node));
    }
}

/// Whether a node's own detectors confirm an ongoing flood.
pub(crate) fn reports_flood(traffic: &TrafficSeen) -> bool {
    let flood = traffic.flood.as_ref();
    flood.is_some_and(|flood| flood.ended_unix_ms.is_none() && flood.worst == Level::Convict)
}
