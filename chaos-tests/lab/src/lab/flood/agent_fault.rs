//! Floods from a node whose agent is killed, stopped or restarted meanwhile.
//!
//! Expected: the SYN limit applies within the 3 s of the dead-man timer. A throttled flood stays throttled,
//! raw-socket SYNs never exceed the limit, and the node's web site keeps answering.
//!
//! **Invariant.** Requests go to the node's own address, because the endpoint leaves a node without an agent.
//! Visitors of the endpoint are counted separately.

use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use anyhow::Context as _;
use serde::Serialize;
use stead_deploy::lab::{now, outage};
use stead_proto::time::{Instant, Span};
use stead_test_needs::time_limit_ms;

use super::flooder::Way;
use super::incident;
use super::scenario::Scenario;
use super::scene::{FloodLab, TIMEOUT, all_joined, during, visit_log};
use super::verdict;
use super::victim::{OPEN, SILENT};

/// Flood duration before the fault: well after throttling starts.
const BEFORE: Span = Span::from_ms(2_000);
/// Flood duration after the fault: the dead-man timer, plus time to observe the limit. A restarted agent must be back within it.
const AFTER: Span = Span::from_ms(time_limit_ms(4_500));
/// How long the agent is gone before it is started again.
const GONE: Span = Span::from_ms(1_500);

/// What happens to the agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum AgentFailure {
    /// `kill -9`.
    Killed,
    /// SIGSTOP.
    Stopped,
    /// `kill -9`, and started again.
    Restarted,
}

/// The kind of traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Stream {
    /// 100 answered connections a second. No detector fires.
    Answered,
    /// 1,000 unanswered connections a second, throttled before the fault.
    Silent,
    /// 1,000 raw-socket SYNs a second, starting after the fault.
    Fresh,
}

/// A scenario in which the agent fails during a flood.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AgentFault {
    pub blow: AgentFailure,
    pub stream: Stream,
    /// Whether the node holds the endpoint.
    pub holder: bool,
}

#[derive(Clone, Debug, Serialize)]
pub struct AgentFaultRun {
    /// The scenario's name.
    pub scenario: String,
    /// From the fault until the limit applied. 0 if it already did, `None` if it never did.
    pub limited_ms: Option<u64>,
    /// SYNs at the victim in that time.
    pub left: u64,
    /// Requests to the node's own address, from the flood's first SYN to its last.
    pub own_asked: u64,
    /// Of these, those that failed.
    pub own_failed: u64,
    /// The longest time for which the endpoint's visitors were not served.
    pub endpoint_outage_ms: u64,
    /// SYNs that the flooder gave to the kernel.
    pub sent: u64,
    /// The SYN total of the closed incident, if there is one.
    pub told: Option<u64>,
    /// Whether all requirements were met.
    pub reached: bool,
}

/// The dead-man timer runs for 3 s from before the fault. The rest is margin for a busy machine.
const LIMITED_MS_MAX: u64 = time_limit_ms(3_200);
/// Tolerance between the incident's count and the flooder's. It covers the ticks before detection.
const COUNT_ERROR_PER_MILLE_MAX: u64 = 50;

impl fmt::Display for AgentFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let blow = match self.blow {
            AgentFailure::Killed => "killed",
            AgentFailure::Stopped => "stopped",
            AgentFailure::Restarted => "restarted",
        };
        let stream = match self.stream {
            Stream::Answered => "answered",
            Stream::Silent => "silent",
            Stream::Fresh => "fresh",
        };
        write!(f, "{blow}-{stream}-{}", if self.holder { "holder" } else { "other" })
    }
}

impl AgentFault {
    pub fn all() -> impl Iterator<Item = Self> {
        let blows = [AgentFailure::Killed, AgentFailure::Stopped, AgentFailure::Restarted];
        let streams = [Stream::Answered, Stream::Silent, Stream::Fresh];
        let both = move |blow| {
            let of = move |stream| [false, true].map(|holder| Self { blow, stream, holder });
            streams.into_iter().flat_map(of)
        };
        // A restart only tests that the count of a throttled flood survives.
        let tells = |m: &Self| m.blow != AgentFailure::Restarted || m.stream == Stream::Silent;
        blows.into_iter().flat_map(both).filter(tells)
    }

    const fn scenario(self) -> (Scenario, u16) {
        match self.stream {
            Stream::Answered => (Scenario { way: Way::Tcp, per_s: Some(100) }, OPEN),
            Stream::Silent => (Scenario { way: Way::Tcp, per_s: Some(1_000) }, SILENT),
            Stream::Fresh => (Scenario { way: Way::Raw, per_s: Some(1_000) }, SILENT),
        }
    }

    /// Runs the scenario and restores the agent.
    ///
    /// # Errors
    /// If a step fails or times out. Includes the nodes' logs.
    pub fn play(self, scene: &mut FloodLab) -> anyhow::Result<AgentFaultRun> {
        let nodes = scene.nodes()?;
        let i = *nodes.get(usize::from(!self.holder)).context("a mesh has several nodes")?;
        scene.until_free(i)?;
        scene.victim.forget();
        let (place, node) = (scene.stage.player(i)?.place, scene.stage.player(i)?.id);
        let own = scene.stage.lab.ip4(place);
        let before = incident::last_id(&scene.stage.status(i)?);
        let visitors = (scene.visit(IpAddr::V4(own))?, scene.visit(scene.stage.address)?);
        let (scenario, port) = self.scenario();
        let since = now();
        let (blow, mut flood) = match self.stream {
            Stream::Answered | Stream::Silent => {
                let lasts_ms = BEFORE.plus(AFTER).as_ms();
                let flood = scene.start_flood_for(place, scenario, port, lasts_ms)?;
                wait_until(since.after(BEFORE));
                let blow = now();
                self.strike(scene, i)?;
                (blow, flood)
            }
            Stream::Fresh => {
                let blow = now();
                self.strike(scene, i)?;
                (blow, scene.start_flood_for(place, scenario, port, AFTER.as_ms())?)
            }
        };
        let sent = flood.ended()?;
        let ended = Instant::from_ns(sent.ended_ns);
        let (syns, lost) = scene.victim.record(|source| source == own, port, since)?;
        let (own_visits, endpoint_visits) = (visit_log(visitors.0)?, visit_log(visitors.1)?);
        self.undo(scene, i)?;
        scene.until_free(i)?;

        let verdict = verdict::judge(&syns, FloodLab::limit(), scenario.per_s, ended);
        let within = |verdict: &verdict::Verdict| verdict.before == 0;
        let limited = verdict.map(|v| if within(&v) { 0 } else { v.throttled.since(blow).as_ms() });
        let too_many = |at: Instant| verdict.is_none_or(|v| !within(&v) && at <= v.throttled);
        let left = syns.iter().filter(|at| **at > blow && too_many(**at)).count();
        let (own_asked, own_failed) = during(&own_visits, since, ended);
        let told = incident::latest(
            &scene.stage.status(i)?,
            &stead_proto::incident::IncidentKind::OutboundFlood(node),
            before,
        )
        .and_then(incident::closing)
        .map(|closing| closing.syns);
        let gaps = outage::outages(&endpoint_visits);
        let outage = gaps.iter().filter_map(outage::Gap::length).max().unwrap_or_default();
        let mut struck = AgentFaultRun {
            scenario: self.to_string(),
            limited_ms: limited,
            left: u64::try_from(left)?.saturating_add(lost),
            own_asked,
            own_failed,
            endpoint_outage_ms: outage.as_ms(),
            sent: sent.syns,
            told,
            reached: false,
        };
        struck.reached = self.reached(&struck);
        Ok(struck)
    }

    fn reached(self, struck: &AgentFaultRun) -> bool {
        let in_time = struck.limited_ms.is_some_and(|ms| match self.stream {
            Stream::Silent | Stream::Fresh => ms == 0,
            Stream::Answered => ms <= LIMITED_MS_MAX,
        });
        let counted = match (self.stream, struck.told) {
            (Stream::Answered, told) => told.is_none(),
            // No agent was running, so an incident is optional.
            (Stream::Fresh, _) => true,
            (Stream::Silent, Some(told)) => {
                told.abs_diff(struck.sent) * 1_000 <= struck.sent * COUNT_ERROR_PER_MILLE_MAX
            }
            (Stream::Silent, None) => false,
        };
        in_time && counted && struck.own_failed == 0
    }

    fn strike(self, scene: &mut FloodLab, i: usize) -> anyhow::Result<()> {
        match self.blow {
            AgentFailure::Killed => scene.stage.kill_agent(i),
            AgentFailure::Stopped => Ok(scene.stage.agent(i)?.stop()?),
            AgentFailure::Restarted => {
                scene.stage.kill_agent(i)?;
                wait_until(now().after(GONE));
                scene.stage.start_agent(i)
            }
        }
    }

    fn undo(self, scene: &mut FloodLab, i: usize) -> anyhow::Result<()> {
        match self.blow {
            AgentFailure::Killed => scene.stage.start_agent(i)?,
            AgentFailure::Stopped => scene.stage.agent(i)?.cont()?,
            AgentFailure::Restarted => {}
        }
        scene.stage.until("all nodes have rejoined", TIMEOUT, all_joined)
    }
}

/// Sleeps until the next step of the scenario is due.
fn wait_until(moment: Instant) {
    std::thread::sleep(Duration::from_nanos(moment.since(now()).as_ns()));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn struck(limited_ms: Option<u64>, told: Option<u64>, own_failed: u64) -> AgentFaultRun {
        AgentFaultRun {
            scenario: String::new(),
            limited_ms,
            left: 0,
            own_asked: 1_400,
            own_failed,
            endpoint_outage_ms: 0,
            sent: 7_000,
            told,
            reached: false,
        }
    }

    #[test]
    fn scenario_names_are_unique() {
        let names: std::collections::BTreeSet<String> = AgentFault::all().map(|m| m.to_string()).collect();
        assert_eq!(names.len(), AgentFault::all().count());
        assert!(names.contains("restarted-silent-holder") && !names.contains("restarted-fresh-other"));
    }

    #[test]
    fn each_kind_of_traffic_has_its_own_requirements() {
        let of = |stream| AgentFault { blow: AgentFailure::Killed, stream, holder: false };
        let silent = of(Stream::Silent);
        assert!(silent.reached(&struck(Some(0), Some(6_900), 0)));
        let lost = struck(Some(0), Some(4_506), 0);
        let opened = struck(Some(40), Some(6_900), 0);
        let unserved = struck(Some(0), Some(6_900), 1);
        assert!([lost, opened, unserved, struck(None, None, 0)].iter().all(|bad| !silent.reached(bad)));

        let answered = of(Stream::Answered);
        assert!(answered.reached(&struck(Some(2_900), None, 0)));
        assert!(
            !answered.reached(&struck(Some(2_900), Some(7_000), 0)),
            "legitimate traffic must not open an incident"
        );
        assert!(!answered.reached(&struck(Some(LIMITED_MS_MAX + 1), None, 0)));
        assert!(of(Stream::Fresh).reached(&struck(Some(0), None, 0)));
        assert!(
            !of(Stream::Fresh).reached(&struck(Some(40), None, 0)),
            "the kernel must limit raw-socket SYNs without an agent"
        );
        assert!(!of(Stream::Fresh).reached(&struck(None, None, 0)));
    }
}
