//! Followers insist on every entry that is due (rule P12).
//!
//! Each voter runs the planner too. If an entry does not appear, the voter sends it to the leader, with its evidence. So a leader
//! cannot claim that it saw other reports, and a liar that shows each node something else cannot make an honest leader look stalled.
//!
//! **Invariant.** A follower waits only for an entry that its own state would accept. A leader takes only such entries from a
//! follower, and only those that carry their justification: incident lines do not.

use crate::codec::versions::MeshVersion;
use crate::command::{Command, Outcome, PlanReason};
use crate::id::{Name, NodeId};
use crate::limits::{LEADER_STALLED_AFTER, PROPOSALS_MAX};
use crate::mesh::{Effect, Mesh, Now, Task};
use crate::planner;
use crate::rules::Rule;
use crate::state::State;
use crate::time::{Instant, Span};
use alloc::{boxed::Box, collections::BTreeMap, vec::Vec};

/// Leaders of earlier versions take no entries from followers.
const SINCE: MeshVersion = MeshVersion(13);
/// How often a follower runs the planner, a little less than two leader loops.
const PLAN_EVERY: Span = Span::from_ms(900);
/// How much longer the leader may take for an entry that no visitor waits for.
const ROUTINE_DELAY: Span = Span::from_ms(12_000);

/// What an entry is about. Newer evidence does not change it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Duty {
    /// Completes "did not commit".
    what: &'static str,
    node: Option<NodeId>,
    name: Option<Name>,
    is_urgent: bool,
}

impl Duty {
    /// `None` for an entry that anybody could make up, or that followers wait for in another way.
    fn of(command: &Command) -> Option<Self> {
        let (what, node, name, is_urgent) = match command {
            Command::Plan { endpoint, ground: PlanReason::Refresh, .. } => {
                ("a new plan", None, Some(endpoint), false)
            }
            Command::Plan { endpoint, .. } => ("a takeover", None, Some(endpoint), true),
            Command::Database { database, .. } => ("a change of a database", None, Some(database), true),
            Command::Quarantine { .. } => ("a quarantine", None, None, true),
            Command::Fence { node, .. } | Command::Fenced { node, .. } => {
                ("a fence", Some(*node), None, true)
            }
            Command::Rebuild { old, .. } => ("a step of a rebuild", Some(*old), None, true),
            Command::Voters { .. } => ("a change of the voters", None, None, false),
            Command::EndProbation { node, .. } => ("the end of a probation", Some(*node), None, false),
            Command::HostKey { node, .. } => ("a host key", Some(*node), None, false),
            Command::Address { node, .. } => ("a new address", Some(*node), None, false),
            Command::Lapse { .. } => ("the end of a ticket", None, None, false),
            Command::Raise(_) => ("a new mesh version", None, None, false),
            Command::Baseline(_) => ("an update of a baseline", None, None, false),
            Command::LateCopy { database, .. } => ("a step for a late copy", None, Some(database), false),
            Command::BeginSilence { .. } => ("the beginning of an absence", None, None, false),
            Command::EndAbsence { .. } => ("the end of an absence", None, None, false),
            Command::Rollout { name, .. } => ("a step of a rollout", None, Some(name), false),
            Command::Sync { .. } | Command::Follow { .. } => ("a step of a sync", None, None, false),
            Command::Order(_)
            | Command::Isolate { .. }
            | Command::Note { .. }
            | Command::Delivered(_)
            | Command::Probe => return None,
        };
        Some(Self { what, node, name: name.cloned(), is_urgent })
    }

    const fn delay(&self) -> Span {
        if self.is_urgent { Span::ZERO } else { ROUTINE_DELAY }
    }
}

#[derive(Debug, Default)]
pub(crate) struct DueEntries {
    /// On a follower: each entry as it was first seen to be due, and when that was.
    awaited: BTreeMap<Duty, (Command, Instant)>,
    /// The leader and the term that they are awaited from.
    under: Option<(NodeId, u64)>,
    planned: Instant,
    /// On the leader: the entries that each follower has sent since the last run.
    received: BTreeMap<NodeId, Vec<Command>>,
}

impl DueEntries {
    /// What the leader should have committed by now.
    pub(super) fn overdue(&self, now: Instant, state: &State) -> Option<&'static str> {
        let is_overdue = |(duty, (command, since)): &(&Duty, &(Command, Instant))| {
            now.since(*since) >= duty.delay().plus(LEADER_STALLED_AFTER) && accepts(state, command)
        };
        self.awaited.iter().find(is_overdue).map(|(duty, _)| duty.what)
    }

    /// Restarts the timers unless they are those for this leader.
    pub(super) fn await_from(&mut self, leader: Option<(NodeId, u64)>) {
        if core::mem::replace(&mut self.under, leader) != leader {
            self.awaited.clear();
        }
    }

    /// The entries of followers that the leader does not propose anyway.
    pub(super) fn take_received<'c>(
        &mut self,
        state: &State,
        own: impl Iterator<Item = &'c Command>,
    ) -> Vec<Command> {
        let all = core::mem::take(&mut self.received).into_values().flatten();
        let mut by_duty: BTreeMap<Duty, Command> =
            all.filter_map(|command| Some((Duty::of(&command)?, command))).collect();
        for duty in own.filter_map(Duty::of) {
            by_duty.remove(&duty);
        }
        by_duty.into_values().filter(|command| accepts(state, command)).collect()
    }
}

impl Mesh {
    /// Runs the planner on a voter, and makes up for what the leader leaves undone.
    pub(super) fn check_due_entries(&mut self, now: Now, out: &mut Vec<Effect>) {
        let is_fit = self.state.config.voters.contains(&self.me)
            && self.trusts_own_observations(now.at)
            && !self.health.stores_nothing();
        let leader = self.led_by(now.at).filter(|_| is_fit && self.state.version >= SINCE);
        let other = leader.filter(|leader| *leader != self.me);
        self.due_entries.await_from(other.map(|leader| (leader, self.raft.term)));
        if leader.is_none() || now.at.since(self.due_entries.planned) < PLAN_EVERY {
            return;
        }
        self.due_entries.planned = now.at;
        let mut due = Vec::new();
        if let Some(leader) = other {
            due = planner::all_due(&self.state, &self.inventory(now.at), now.unix_ms);
            due.extend(
                self.unrecorded_quarantine(now)
                    .into_iter()
                    .chain(self.demotion_notes(now))
                    .chain(self.raise()),
            );
            self.insist(now.at, leader, &due, out);
        }
        self.notify_as_second(now, other.unwrap_or(self.me), &due, out);
    }

    fn insist(&mut self, now: Instant, leader: NodeId, due: &[Command], out: &mut Vec<Effect>) {
        let mut before = core::mem::take(&mut self.due_entries.awaited);
        let duties = due.iter().filter_map(|command| Some((Duty::of(command)?, command)));
        for (duty, command) in duties.filter(|_| Rule::Insist.holds()).take(PROPOSALS_MAX) {
            // Once the first form of it is refused, that was committed, and this is the next entry of its kind.
            let known = before.remove(&duty).filter(|(first, _)| accepts(&self.state, first));
            if known.as_ref().is_some_and(|(_, since)| now.since(*since) >= duty.delay()) {
                out.push(Effect::Task(Task::Insist { leader, command: Box::new(command.clone()) }));
            }
            self.due_entries
                .awaited
                .entry(duty)
                .or_insert_with(|| known.unwrap_or_else(|| (command.clone(), now)));
        }
    }

    /// Keeps a follower's entry for the next run of the leader. That run is not brought forward, which bounds what a liar costs.
    pub(crate) fn take_insisted(&mut self, from: NodeId, command: Command) {
        let may_ask = self.state.config.voters.contains(&from)
            && self.trusts(from)
            && !self.sanctions.demoted().contains(&from);
        if self.raft.leading && may_ask {
            let received = self.due_entries.received.entry(from).or_default();
            received.extend((received.len() < PROPOSALS_MAX).then_some(command));
        }
    }
}

fn accepts(state: &State, command: &Command) -> bool {
    let outcome = |bytes: Vec<u8>| state.clone().apply(state.applied.saturating_add(1), &bytes);
    command.encode_for(state.version).is_ok_and(|bytes| !matches!(outcome(bytes), Outcome::Refused(_)))
}
