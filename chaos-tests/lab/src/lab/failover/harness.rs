//! A mesh that runs scenarios repeatedly, observed by a visitor and a tap.
//!
//! **Invariant.** Outages come from the visitor's log, after all requests of the period have ended, and never
//! from an agent.

use std::net::SocketAddr;
use std::time::Duration;

use stead::demo::lab_mesh::{LabMesh, LabMeshSpec, SITE_PORT};
use stead_deploy::lab::overlap::{Claim, Entitled, Report, overlap};
use stead_deploy::lab::tap::{Capture, RECORDS_MAX, Tap};
use stead_deploy::lab::visitor::{Outcome, Route, Visit, Visitor};
use stead_deploy::lab::{now, outage};
use stead_proto::codec;
use stead_proto::limits::SNAPSHOT_BYTES_MAX;
use stead_proto::order::Act;
use stead_proto::state::State;
use stead_proto::time::{Instant, Span};

use super::scenario::{Expected, Scenario};
use crate::flood::scene::all_joined;

/// Timeout until the site is served again, and until all nodes have rejoined.
const TIMEOUT: Duration = Duration::from_secs(20);
/// How long the visitor keeps measuring after recovery.
const AFTERMATH: Span = Span::from_ms(1_000);
/// The move command is repeated after this time.
const MOVED_WITHIN: Span = Span::from_ms(2_000);

/// One run, as measured by the visitor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Run {
    /// The longest outage that began between fault and repair.
    pub outage: Span,
    /// The longest outage that began during recovery.
    pub aftershock: Span,
    /// The largest scheduling delay of the visitor. It limits the precision of both.
    pub late: Span,
    /// Requests that the visitor could not send: they count neither way.
    pub not_sent: u64,
}

/// External observations, and the claims in the agents' logs.
#[derive(Debug)]
pub struct Evidence {
    /// Each frame that answered for the endpoint.
    pub capture: Capture,
    /// Each request of the visitor.
    pub visits: Vec<Visit>,
    /// Which node was entitled to answer, and from when.
    pub claims: Vec<Claim>,
}

impl Evidence {
    /// Checks whether two nodes ever answered at once.
    #[must_use]
    pub fn judge(&self) -> Report {
        overlap(&self.capture, Entitled::ByClaims(&self.claims))
    }
}

/// A mesh, a visitor and a tap.
#[derive(Debug)]
pub struct FailoverLab {
    stage: LabMesh,
    visitor: Visitor,
    tap: Tap,
}

impl FailoverLab {
    /// Starts the mesh and waits until all nodes have joined and the visitor is served.
    ///
    /// # Errors
    /// If a step fails or times out. Includes the nodes' logs.
    pub fn begin(cast: &LabMeshSpec) -> anyhow::Result<Self> {
        let mut stage = LabMesh::launch(cast)?;
        stage.until_served()?;
        stage.until("all nodes have joined", TIMEOUT, all_joined)?;
        let (tap, visitor) = watch(&stage)?;
        let mut rehearsal = Self { stage, visitor, tap };
        rehearsal.until_answered()?;
        Ok(rehearsal)
    }

    /// The mesh, for injecting faults.
    pub const fn stage(&mut self) -> &mut LabMesh {
        &mut self.stage
    }

    /// Runs one scenario.
    ///
    /// # Errors
    /// If a step fails or times out. Includes the nodes' logs.
    pub fn play(&mut self, scenario: Scenario) -> anyhow::Result<Run> {
        let (holder, leader) = self.settle(scenario)?;
        let begin = now();
        let struck = scenario.inject(&mut self.stage, holder, leader)?;
        self.stage.until(scenario.name(), TIMEOUT, |stage| match scenario.expected() {
            Expected::Moved => (0..stage.players.len()).find(|i| *i != holder && serves(stage, *i)),
            Expected::Stays => serves(stage, holder).then_some(holder),
            Expected::Anybody => stage.holder(),
        })?;
        self.until_answered()?;
        self.watch_for(AFTERMATH)?;
        let restored = now();
        let undone = scenario.restore(&mut self.stage, struck)?;
        self.until_healthy()?;
        let end = now();
        self.until_ended(end)?;
        Ok(judge(&self.visitor.so_far().visits, begin, if undone { restored } else { end }, end))
    }

    /// Waits until the mesh is healthy: all nodes have joined and have the same state, visitors are served,
    /// and no node is accused.
    ///
    /// # Errors
    /// If a step fails or times out. Includes the nodes' logs.
    pub fn until_healthy(&mut self) -> anyhow::Result<()> {
        self.stage.until("all nodes have rejoined", TIMEOUT, all_joined)?;
        self.until_answered()?;
        self.check_no_accusations()?;
        self.until_states_match()
    }

    /// A fault must not lead to an accusation or isolation.
    fn check_no_accusations(&self) -> anyhow::Result<()> {
        for i in 0..self.stage.players.len() {
            let status = self.stage.status(i)?;
            anyhow::ensure!(
                status.cases.is_empty()
                    && status.own.isolated.is_empty()
                    && status.state.isolations.is_empty(),
                "node {i} accuses {:?} and has isolated {:?}",
                status.cases,
                status.own.isolated
            );
        }
        Ok(())
    }

    /// The same entries must give byte-identical states: snapshot verification relies on it.
    fn until_states_match(&mut self) -> anyhow::Result<()> {
        self.stage.until("all nodes have the same state", TIMEOUT, |stage| {
            let all = (0..stage.players.len()).map(|i| stage.status(i).ok().map(|status| status.state));
            let states: Vec<State> = all.collect::<Option<_>>()?;
            let bytes = |state: &State| codec::encode(state, SNAPSHOT_BYTES_MAX).ok();
            let first = states.first()?;
            let applied = states.iter().all(|state| state.applied == first.applied);
            (applied && states.iter().all(|state| bytes(state) == bytes(first))).then_some(())
        })
    }

    /// Lets the visitor run for `time`.
    ///
    /// # Errors
    /// If the visitor stops.
    pub fn watch_for(&mut self, time: Span) -> anyhow::Result<()> {
        self.until_ended(now().after(time))
    }

    /// Checks the capture since the last call against the claims in the agents' logs. Restarts tap and
    /// visitor.
    ///
    /// # Errors
    /// If tap or visitor failed, or the visitor's log is incomplete.
    pub fn verdict(&mut self) -> anyhow::Result<Report> {
        Ok(self.evidence()?.judge())
    }

    /// Returns all observations since the last call. Restarts tap and visitor.
    ///
    /// # Errors
    /// As [`FailoverLab::verdict`].
    pub fn evidence(&mut self) -> anyhow::Result<Evidence> {
        let (tap, visitor) = watch(&self.stage)?;
        let capture = std::mem::replace(&mut self.tap, tap).stop()?;
        let visit_log = std::mem::replace(&mut self.visitor, visitor).stop()?;
        anyhow::ensure!(
            visit_log.lost == 0,
            "the visitor's log overflowed: {} visits are missing",
            visit_log.lost
        );
        Ok(Evidence { capture, visits: visit_log.visits, claims: self.stage.claims() })
    }

    /// Waits until one node holds and one leads, and moves the endpoint if the scenario wants it elsewhere.
    fn settle(&mut self, scenario: Scenario) -> anyhow::Result<(usize, usize)> {
        let fits = |holder: usize, leader: usize| {
            scenario.holder_leads().is_none_or(|leads| leads == (holder == leader))
        };
        let mut ordered: Option<Instant> = None;
        let placed = self.stage.until("holder and leader are placed for the scenario", TIMEOUT, |stage| {
            let (holder, leader) = (stage.holder()?, stage.leader()?);
            if fits(holder, leader) {
                return Some((holder, leader));
            }
            if ordered.is_none_or(|at| now().since(at) >= MOVED_WITHIN) {
                let to = (0..stage.players.len()).find(|i| *i != holder && fits(*i, leader))?;
                let (endpoint, to) = ("www".parse().ok()?, stage.player(to).ok()?.id);
                ordered = stage.order(leader, Act::Move { endpoint, to }).ok().map(|_| now());
            }
            None
        })?;
        self.until_answered()?;
        Ok(placed)
    }

    /// Waits until a new request succeeds.
    fn until_answered(&mut self) -> anyhow::Result<()> {
        let since = now();
        self.until_visited("the visitor is answered", |visit| visit.due > since && outage::is_good(visit))
    }

    /// Waits until every request that was due before `moment` has ended.
    fn until_ended(&mut self, moment: Instant) -> anyhow::Result<()> {
        let timeout = Route::to(SocketAddr::new(self.stage.address, SITE_PORT)).timeout;
        let timeout = Span::from_ms(u64::try_from(timeout.as_millis())?);
        self.until_visited("the visitor's requests have ended", |visit| visit.due > moment.after(timeout))
    }

    fn until_visited(&mut self, what: &str, fits: impl Fn(&Visit) -> bool) -> anyhow::Result<()> {
        let visitor = &self.visitor;
        // The log is sorted by completion time, so new entries are last.
        self.stage
            .until(what, TIMEOUT, |_| visitor.so_far().visits.iter().rev().take(500).any(&fits).then_some(()))
    }
}

fn watch(stage: &LabMesh) -> anyhow::Result<(Tap, Visitor)> {
    let tap = Tap::start(&stage.lab, &[stage.address], RECORDS_MAX)?;
    let visitor = Visitor::start(&stage.lab, Route::to(SocketAddr::new(stage.address, SITE_PORT)))?;
    Ok((tap, visitor))
}

/// An outage is attributed to the fault if it began before the repair.
fn judge(visits: &[Visit], begin: Instant, restored: Instant, end: Instant) -> Run {
    let (mut outage, mut aftershock) = (Span::ZERO, Span::ZERO);
    for gap in outage::outages(visits) {
        let (from, until) = (gap.from.unwrap_or(begin), gap.until.unwrap_or(end));
        if until < begin || from >= end {
            continue;
        }
        let longest = if from < restored { &mut outage } else { &mut aftershock };
        *longest = (*longest).max(until.since(from));
    }
    let asked = || visits.iter().filter(|visit| visit.due >= begin && visit.due < end);
    Run {
        outage,
        aftershock,
        late: asked().map(|visit| visit.late).max().unwrap_or_default(),
        not_sent: asked().filter(|visit| visit.outcome == Outcome::NotSent).map(|_| 1).sum(),
    }
}

fn serves(stage: &LabMesh, i: usize) -> bool {
    stage.status(i).is_ok_and(|status| status.endpoints.iter().any(|e| e.serving.is_some()))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;
    use std::ops::Range;

    fn at(ms: u64) -> Instant {
        Instant::ZERO.after(Span::from_ms(ms))
    }

    /// A visit each 5 ms until 1000; those that are due in one of the ranges are not answered.
    fn visits(failed: &[Range<u64>]) -> Vec<Visit> {
        let outcome = |ms| match failed.iter().any(|range| range.contains(&ms)) {
            true => Outcome::Timeout,
            false => Outcome::Ok { status: 200, served_by: None },
        };
        let visit =
            |ms| Visit { due: at(ms), late: Span::from_ms(1), latency: Span::ZERO, outcome: outcome(ms) };
        (0..200).map(|n| visit(n * 5)).collect()
    }

    #[test]
    fn an_outage_belongs_to_the_phase_in_which_it_began() {
        let run = judge(&visits(&[50..60, 200..400, 600..650]), at(150), at(500), at(990));
        assert_eq!((run.outage, run.aftershock), (Span::from_ms(205), Span::from_ms(55)));
        assert_eq!((run.late, run.not_sent), (Span::from_ms(1), 0));
    }

    #[test]
    fn an_outage_that_never_ended_lasts_to_the_end() {
        let never_again = 700..1_000;
        let run = judge(&visits(&[never_again]), at(500), at(600), at(1_000));
        assert_eq!((run.outage, run.aftershock), (Span::ZERO, Span::from_ms(305)));
    }

    #[test]
    fn unsent_requests_are_counted() {
        let mut visits = visits(&[]);
        visits.get_mut(100).unwrap().outcome = Outcome::NotSent;
        assert_eq!(judge(&visits, at(0), at(900), at(990)).not_sent, 1);
    }
}
