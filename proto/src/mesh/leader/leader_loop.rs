//! The leader's periodic work: plans, membership, incidents and notifications.
//!
//! The first steps run on followers too: they track liveness, check the leader's progress, reload a diverged
//! state, and notify if this node is alone.

use crate::command::Command;
use crate::id::NodeId;
use crate::inventory::{Inventory, NodeNow};
use crate::limits::{LEADER_LOOP_EVERY, LEADER_LOOP_GAP_MIN, RELOAD_STATE_EVERY, RETRY_AFTER, TERM_JUMP_MAX};
use crate::liveness::{Liveness, Row};
use crate::mesh::{Effect, Mesh, Now, Task};
use crate::planner;
use crate::time::Instant;
use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

/// The proposals in flight, and the time of the next run.
#[derive(Debug, Default)]
pub(crate) struct LeaderLoop {
    proposals: BTreeSet<u64>,
    next_proposal: u64,
    due: Instant,
    last: Instant,
    not_before: Instant,
    /// Since when each peer has had no leader.
    leaderless_since: BTreeMap<NodeId, Instant>,
    /// The earliest time for the next attempt to reload the state.
    reload_after: Instant,
    /// The applied index and the time of the last proposal about a database or a baseline.
    change_proposed: Option<(u64, Instant)>,
}

impl LeaderLoop {
    pub(crate) fn deadline(&self) -> Instant {
        self.due.max(self.not_before)
    }

    /// Schedules a run as soon as the rate limit allows.
    pub(crate) fn expedite(&mut self, now: Instant) {
        self.due = self.due.min(now.max(self.last.after(LEADER_LOOP_GAP_MIN)));
    }

    /// A proposal can end before its entry has reached the core. Repeating it would be refused, and that would
    /// delay the next change while writers wait.
    fn skip_repeated_changes(&mut self, now: Instant, applied: u64, commands: &mut Vec<Command>) {
        let is_change = |command: &Command| {
            matches!(command, Command::Database { .. } | Command::LateCopy { .. } | Command::Baseline(_))
        };
        if self.change_proposed.is_some_and(|(index, at)| index == applied && now.since(at) < RETRY_AFTER) {
            commands.retain(|command| !is_change(command));
        } else if commands.iter().any(is_change) {
            self.change_proposed = Some((applied, now));
        }
    }

    pub(crate) fn ended(&mut self, now: Instant, proposal: u64, done: bool) {
        self.proposals.remove(&proposal);
        if done {
            self.expedite(now);
        } else {
            self.not_before = now.after(RETRY_AFTER);
        }
    }
}

impl Mesh {
    pub(crate) fn run_leader_loop(&mut self, now: Now, out: &mut Vec<Effect>) {
        if now.at < self.leader_loop.deadline() {
            return;
        }
        (self.leader_loop.last, self.leader_loop.due) = (now.at, now.at.after(LEADER_LOOP_EVERY));
        self.update_liveness(now.at);
        self.transfer_leadership_if_due(now.at, out);
        self.check_due_entries(now, out);
        self.check_leader_progress(now, out);
        self.reload_if_diverged(now.at, out);
        self.notify_if_alone(now.at, out);
        // This matters most without a majority: two of four voters may have voted for a losing candidate in a
        // higher term. Neither half can elect a leader, and a leader never campaigns.
        if self.raft.leader == Some(self.me) {
            self.accept_higher_terms(now.at, out);
        }
        // A demoted leader proposes nothing, because new entries would keep it in the lead.
        if !self.raft.leading || self.is_rejected_as_leader(now.at, self.me) {
            self.leader_loop.proposals.clear();
            return;
        }
        self.features.outbox.send_due(&self.state, &self.features.downtime, now, out);
        self.follow_membership(out);
        if !self.leader_loop.proposals.is_empty() {
            return;
        }
        let mut judged = self.unrecorded(now.unix_ms);
        judged.extend(self.unrecorded_quarantine(now));
        judged.extend(self.demotion_notes(now));
        judged.extend(self.stalled_leader_notes(now));
        judged.extend(self.features.outbox.unrecorded_deliveries(&self.state, self.reporter.key()));
        judged.extend(self.raise());
        let mut commands = planner::plan(&self.state, &self.inventory(now.at), now.unix_ms);
        let insisted = self.due_entries.take_received(&self.state, judged.iter().chain(&commands));
        commands.extend(insisted);
        self.leader_loop.skip_repeated_changes(now.at, self.state.applied, &mut commands);
        self.limit_refreshes(now.at, &mut commands);
        for command in judged.into_iter().chain(commands) {
            self.leader_loop.next_proposal += 1;
            let proposal = self.leader_loop.next_proposal;
            self.leader_loop.proposals.insert(proposal);
            out.push(Effect::Task(Task::Propose { proposal, command: Box::new(command) }));
        }
    }

    /// Reloads this node's state if it differs from the majority's.
    fn reload_if_diverged(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let reports = self.peer_table.fresh_reports(now);
        if now >= self.leader_loop.reload_after
            && planner::differs(&self.state, reports, self.me) == Some(true)
        {
            self.leader_loop.reload_after = now.after(RELOAD_STATE_EVERY);
            out.push(Effect::Task(Task::ReloadState));
        }
    }

    /// Raft's membership follows the roster and the configuration of the lease protocol.
    fn follow_membership(&self, out: &mut Vec<Effect>) {
        let (voters, learners) = self.state.wanted_members();
        if self.raft.joint || self.raft.voters != voters || self.raft.learners != learners {
            out.push(Effect::Task(Task::SetMembership { voters, learners }));
        }
    }

    /// Brings back peers whose vote is higher than the leader's after a failed election. Such a peer follows
    /// no leader until its vote is exceeded. Within a term, openraft orders votes by node ID. Learners are
    /// included: they get vote requests too, and would otherwise never catch up and be promoted.
    ///
    /// The term comes from the peer's own report. It is accepted only up to what elections can have added
    /// since the peer last had a leader, because the maximum term would stop the mesh permanently.
    fn accept_higher_terms(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let ours = (self.raft.term, self.raft.voted_for);
        for peer in self.peers().collect::<Vec<_>>() {
            let Some(log) = self.peer_table.rows().get(&peer).map(|row| row.report.log) else { continue };
            let since = self.leader_loop.leaderless_since.entry(peer).or_insert(now);
            if log.leader.is_some() {
                *since = now;
            }
            let seconds = now.since(*since).as_ms() / 1_000;
            let within = ours.0.saturating_add(TERM_JUMP_MAX.saturating_mul(1 + seconds));
            if (log.term, log.voted_for) > ours && log.term <= within {
                out.push(Effect::Task(Task::AcceptTerm { term: log.term, node: log.voted_for }));
            }
        }
        self.leader_loop.leaderless_since.retain(|peer, _| self.state.members.contains_key(peer));
    }

    fn update_liveness(&mut self, now: Instant) {
        let all: Vec<NodeId> = self.peers().chain([self.me]).collect();
        for id in all {
            self.peer_table.update_liveness(now, self.me, id);
        }
    }

    pub(crate) fn inventory(&self, now: Instant) -> Inventory {
        let node = |id: NodeId| {
            let (liveness, since) = self.peer_table.liveness(id).unwrap_or((Liveness::Lost, now));
            let Row { report, signed, .. } = self.peer_table.rows().get(&id)?.clone();
            Some((id, NodeNow { liveness, since: now.since(since), report, signed }))
        };
        let nodes: BTreeMap<NodeId, NodeNow> = self.peers().chain([self.me]).filter_map(node).collect();
        let mut unheard = BTreeMap::new();
        for peer in self.peers().filter(|peer| !nodes.contains_key(peer)) {
            if let Some((Liveness::Lost, since)) = self.peer_table.liveness(peer) {
                unheard.insert(peer, now.since(since));
            }
        }
        Inventory { nodes, unheard }
    }
}
