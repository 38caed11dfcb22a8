//! The promise: while most voters can talk, and a web server with the data is healthy, the site serves and takes writes. When the
//! faults end, the mesh is whole again.
//!
//! A voter that floods, or can store nothing, does not count. A holder that has had a reason to vote alone is the majority: the others
//! cannot tell its loss from a cut link.

use super::Story;
use super::faults::Fault;
use super::site::{HOME, NODES, SERVERS};
use crate::mesh::fixtures::home;
use crate::three_weeks::{HOUR_MS, MINUTE_MS, TICK_MS};
use stead_proto::features::absence::ANSWER_WITHIN_MS;
use stead_proto::id::NodeId;
use stead_proto::incident::{Incident, IncidentKind};

/// The site must serve so soon, if the log names the healthy server as one with all commits.
const SERVES_WITHIN_MS: u64 = 4 * MINUTE_MS;
/// In addition, if the other server may have the site with an application that never answers. The product takes that for a slow start.
const SLOW_START_MS: u64 = 5 * MINUTE_MS;
/// A late copy must serve so soon, in addition to its age.
const LATE_COPY_WITHIN_MS: u64 = 20 * MINUTE_MS;
const LOSS_RECORDED_WITHIN_MS: u64 = 4 * MINUTE_MS;
/// A backup is tried each hour, and a home that has failed often waits for a day.
const WHOLE_WITHIN_MS: u64 = 26 * HOUR_MS;
/// It must hold for so long.
const SERVED_FOR_MS: u64 = 5_000;
const WHOLE_FOR_MS: u64 = 3_000;
/// The cores run for so long before time is skipped, which is more than all their timers that an ended fault leaves.
const AWAKE_MS: u64 = 330_000;
/// After each skip they run for so long.
const AWAKE_AGAIN_MS: u64 = 45_000;
const SKIP_MS_MIN: u64 = 5 * MINUTE_MS;
/// A longer skip could pass from before a home's wait of a day to the end of [`WHOLE_WITHIN_MS`], and leave no time for the return.
const SKIP_MS_MAX: u64 = HOUR_MS;

impl Story {
    /// `None` if nothing is promised under the present faults.
    pub(super) fn await_service(&mut self) -> Option<Result<(), String>> {
        while !self.machines.starts_ms.is_empty() && self.is_sound() {
            self.step();
        }
        let (server, within_ms) = SERVERS
            .into_iter()
            .filter_map(|node| Some((node, self.promised_by(node)?)))
            .min_by_key(|(_, ms)| *ms)?;
        let problem = |story: &Self| {
            let (cause, _) = story.run.fate().filter(|_| !story.is_served())?;
            Some(format!("{server} could serve, and visitors fail for: {}", cause.as_str()))
        };
        Some(self.wait_until_gone(problem, SERVED_FOR_MS, within_ms))
    }

    /// A server that has been lost for long has had no answer. Without a leader, nothing can be recorded.
    pub(super) fn await_absence(&mut self) -> Result<(), String> {
        let problem = |story: &Self| {
            let (state, now_ms) = (&story.run.world.state, story.run.now_ms());
            let is_overdue = |incident: &Incident| {
                let is_lost =
                    matches!(incident.matter, IncidentKind::NodeLost(_)) && incident.closed_unix_ms.is_none();
                is_lost && now_ms > incident.opened_unix_ms + ANSWER_WITHIN_MS
            };
            let is_due = state.incidents.iter().any(is_overdue) && story.run.world.leader().is_some();
            (is_due && state.absence.is_none()).then(|| "silence has begun no absence".to_owned())
        };
        self.wait_until_gone(problem, TICK_MS, MINUTE_MS)
    }

    /// The log must tell of a node that nobody hears, whoever leads and however long that agent has run.
    pub(super) fn await_record_of_loss(&mut self) -> Result<(), String> {
        let problem = |story: &Self| {
            let leader = story.run.world.leader()?.node;
            let is_lost = |node: &NodeId| {
                let mut others = NODES.into_iter().filter(|other| other != node);
                *node != leader && !others.any(|other| story.run.is_heard(*node, other))
            };
            let state = &story.run.world.state;
            let is_unrecorded = |node: &NodeId| {
                !state.is_isolated(*node) && state.incidents.open(&IncidentKind::NodeLost(*node)).is_none()
            };
            let node = NODES.into_iter().filter(is_lost).find(is_unrecorded)?;
            Some(format!("no incident tells that {node} is lost"))
        };
        self.wait_until_gone(problem, TICK_MS, LOSS_RECORDED_WITHIN_MS)
    }

    pub(super) fn await_wholeness(&mut self) -> Result<(), String> {
        self.wait_until_gone(Self::flaw, WHOLE_FOR_MS, WHOLE_WITHIN_MS)
    }

    /// The time within which this server could serve, if it can.
    fn promised_by(&self, server: NodeId) -> Option<u64> {
        if !self.is_healthy(server) || !self.counts(server) || !self.has_majority(server) {
            return None;
        }
        // Without the token, nobody can add a server to the site's name.
        let is_listed = self.run.zone.latest().is_some_and(|addresses| addresses.contains(&home(server)));
        if !is_listed && self.faults.contains(&Fault::ExpiredToken) {
            return None;
        }
        let has_dead_application = self.faults.iter().any(|fault| matches!(fault, Fault::DeadApplication(_)));
        let start_ms = if has_dead_application { SLOW_START_MS } else { 0 };

        // A primary that lives has the data. Its copy has none of that while it cannot follow.
        let primary = self.run.world.state.databases.get(&self.run.name)?.primary;
        let is_lost = NODES.into_iter().all(|node| node == primary || !self.run.is_heard(primary, node));
        let can_follow = !self.run.is_congested && self.run.can_talk(server, primary);
        let age_ms = self.run.now_ms() - self.watch.trusted_ms.get(&server)?;
        if age_ms > TICK_MS {
            return (is_lost || can_follow).then_some(LATE_COPY_WITHIN_MS + age_ms + start_ms);
        }
        // The log names it for two more seconds.
        let is_about_to_be_dropped =
            server != primary && !can_follow && self.counts(primary) && self.has_majority(primary);
        (!is_about_to_be_dropped).then_some(SERVES_WITHIN_MS + start_ms)
    }

    fn is_healthy(&self, server: NodeId) -> bool {
        !self.faults.contains(&Fault::DeadApplication(server))
            && !self.faults.contains(&Fault::DataDiskFull(server))
    }

    fn counts(&self, voter: NodeId) -> bool {
        let is_awake = self.run.world.hosts.get(&voter).is_some_and(|host| host.awake().is_some());
        is_awake
            && !self.faults.contains(&Fault::DiskFull(voter))
            && !self.faults.contains(&Fault::Flood(voter))
    }

    fn has_majority(&self, server: NodeId) -> bool {
        let voters =
            if self.watch.may_vote_alone { self.run.world.state.config.voters.clone() } else { NODES.into() };
        let is_with_it = |voter: &&NodeId| {
            self.counts(**voter) && (**voter == server || self.run.can_talk(server, **voter))
        };
        2 * voters.iter().filter(is_with_it).count() > voters.len()
    }

    /// What `stead status` would name, or else what is still to come.
    fn flaw(&self) -> Option<String> {
        let state = &self.run.world.state;
        if let Some((cause, _)) = self.run.fate() {
            return Some(format!("visitors fail for: {}", cause.as_str()));
        }
        if let Some(incident) = state.incidents.iter().find(|incident| incident.closed_unix_ms.is_none()) {
            let line = incident.lines.last().map(ToString::to_string).unwrap_or_default();
            return Some(format!("{} is open: {line}", incident.matter.traits().word));
        }
        let flaws = [
            (self.machines.starts_ms.is_empty(), "an agent has not started"),
            (state.config.voters == NODES.into(), "not all nodes vote"),
            (state.databases.values().all(|record| !record.synced.is_empty()), "the database has no copy"),
            (self.run.holder() == Some(HOME), "the site is not at home"),
            (
                state.site.notify.keys().all(|to| state.pending_notifications(to).is_empty()),
                "a notification waits",
            ),
        ];
        flaws.into_iter().find(|(holds, _)| !holds).map(|(_, flaw)| flaw.to_owned())
    }

    /// Returns the last problem if there is no time of `gone_ms` without one.
    fn wait_until_gone(
        &mut self,
        problem: impl Fn(&Self) -> Option<String>,
        gone_ms: u64,
        within_ms: u64,
    ) -> Result<(), String> {
        let began_ms = self.run.now_ms();
        let mut awake_until_ms = self.awake_ms() + AWAKE_MS;
        let mut seen_ms = self.awake_ms();
        while self.awake_ms() - seen_ms < gone_ms && self.is_sound() {
            self.step();
            let Some(what) = problem(self) else { continue };
            seen_ms = self.awake_ms();
            let waited_ms = self.run.now_ms() - began_ms;
            if seen_ms < awake_until_ms && waited_ms < within_ms + AWAKE_AGAIN_MS {
                continue;
            }
            if waited_ms >= within_ms {
                return Err(what);
            }
            let before_ms = self.run.now_ms();
            let skip_ms = (waited_ms / 2).clamp(SKIP_MS_MIN, SKIP_MS_MAX);
            self.skip((before_ms + skip_ms).min(began_ms + within_ms));
            if self.run.now_ms() != before_ms {
                awake_until_ms = seen_ms + AWAKE_AGAIN_MS;
            }
        }
        Ok(())
    }
}
