//! The rollback check at startup: a node promises nothing until a majority has answered with the progress
//! that it has seen from this node.
//!
//! An answer is a statement that this node has signed itself, so a peer cannot make an intact store look old. One lying peer can:
//! - claim *less* than it saw. This is harmless while the store is intact. A restored image can vote again only with a
//!   second fault: the store was really rolled back, and this node and the liar form a majority before an
//!   honest peer answers.
//! - overstate its own term or log to a node that really was restored. That node then waits, and stores nothing of the claim.
//!
//! A majority is enough, but the node waits briefly for silent peers. One of them may know that a
//! [`crate::recovery`] has replaced these voters.
//!
//! A node that loses contact with a majority repeats the check, because its peers may have accepted another
//! machine in its place ([`crate::memory::RollbackCheck`]).
//!
//! Deliberately absent: a way around voters that never answer. If half of the voters that a node knows were
//! replaced while it was away, it waits until an operator adds it again, and the mesh continues without
//! it. The new voters cannot prove their role: an attacker with a few old keys could present a fake mesh and
//! make the node serve there.
//!
//! Also absent: requiring two matching answers before a store counts as old. In a mesh of three, only one
//! peer may be up.

use crate::config::Config;
use crate::id::NodeId;
use crate::limits::{LONE_AFTER, PATIENCE, ROLLBACK_CHECK_EVERY, ROLLBACK_CHECK_GRACE, TERM_JUMP_MAX};
use crate::liveness::Row;
use crate::marks::Mark;
use crate::memory::{
    Memories, Memory, PROVEN_SINCE, RecentStates, RollbackCheck, RollbackStatus, one_of_each_majority,
};
use crate::mesh::{Effect, Mesh, Now, Start, Task, send};
use crate::message::Message;
use crate::report::{Report, VerifiedReport};
use crate::rules::Rule;
use crate::state::State;
use crate::time::{Instant, Span};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

/// After this wait, the status also explains what to do if the voters were replaced.
const LONG_WAIT: Span = Span::from_ms(60_000);
/// A peer that reports more starts or terms than this since the image was made is lying.
const LEAP_MAX: u64 = 1 << 32;
/// How far one peer's log may be ahead of all else that a restored node knows. The leader has to commit as many entries before that
/// node can promise again.
const ENTRIES_AHEAD_MAX: u64 = 16;

/// Whether this node has joined the mesh.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "a node has only one")]
pub(crate) enum Phase {
    /// The rollback check is running.
    CheckingRollback {
        check: RollbackCheck,
        /// When to ask again.
        ask_at: Instant,
    },
    /// The node has joined.
    Running,
    /// The node was restored from an old image, and is about to restart.
    Rejoining,
    /// The node was isolated by its peers.
    Isolated,
}

/// This node's own rollback check, and what it remembers for those of its peers.
#[derive(Debug)]
pub(crate) struct Joining {
    phase: Phase,
    /// The end of the log, (term, index), that this node had at its start.
    known: (u64, u64),
    /// When this node last heard enough voters for a majority.
    in_touch: Instant,
    /// When each peer last sent something that only a joined node sends. A copy that waits to join is no sign of a majority.
    heard_joined: BTreeMap<NodeId, Instant>,
    memories: Memories,
    recent_states: RecentStates,
}

impl Joining {
    pub(crate) fn new(now: Instant, start: &Start) -> Self {
        let check =
            RollbackCheck::new(start.own.clone(), start.incarnation, start.moved && Rule::Copy.holds());
        Self {
            phase: Phase::CheckingRollback { check, ask_at: now },
            known: start.own.durable,
            in_touch: now,
            heard_joined: BTreeMap::new(),
            memories: start.memories.clone(),
            recent_states: RecentStates::from(&start.state),
        }
    }

    pub(crate) const fn phase(&self) -> &Phase {
        &self.phase
    }

    pub(crate) const fn is_running(&self) -> bool {
        matches!(self.phase, Phase::Running)
    }

    pub(crate) const fn is_isolated(&self) -> bool {
        matches!(self.phase, Phase::Isolated)
    }

    pub(crate) fn isolate(&mut self) {
        self.phase = Phase::Isolated;
    }

    pub(crate) fn follow(&mut self, state: &State) {
        self.recent_states.follow(state);
    }

    pub(crate) fn hear_joined(&mut self, now: Instant, peer: NodeId) {
        self.heard_joined.insert(peer, now);
    }

    /// When `peer` last sent something that only a joined node sends.
    pub(crate) fn heard_joined(&self, peer: NodeId) -> Option<Instant> {
        self.heard_joined.get(&peer).copied()
    }

    /// Remembers how far a peer has got.
    pub(crate) fn take_report(&mut self, report: &Report, out: &mut Vec<Effect>) {
        if self.memories.saw(report, &self.recent_states) {
            out.push(Effect::Task(Task::StoreMemories(self.memories.clone())));
        }
    }

    pub(crate) fn keep_only(&mut self, trusted: &BTreeSet<NodeId>) {
        self.memories.retain(|node| trusted.contains(&node));
        self.heard_joined.retain(|node, _| trusted.contains(node));
    }
}

impl Mesh {
    pub(crate) fn answer_rollback_check(&self, now: Instant, from: NodeId, out: &mut Vec<Effect>) {
        // Its original may be admitting a copy of the asker. But copies that all wait for each other must answer.
        let voters = &self.state.config.voters;
        let heard = voters.iter().filter(|voter| **voter != self.me && self.hears(now, **voter));
        if self.may_be_copy() && heard.count() < one_of_each_majority(self.me, voters) {
            return;
        }
        // A restored image has also lost its records of the peers, so it does not answer. With two voters it
        // must, or each would wait for the other.
        let has_forgotten = self.is_outdated() || matches!(self.joining.phase, Phase::Rejoining);
        if !has_forgotten || voters.len() < 3 {
            send(out, from, &Message::Recalled(self.joining.memories.of(from)));
        }
    }

    pub(crate) fn take_rollback_answer(&mut self, now: Instant, from: NodeId, memory: Option<Memory>) {
        if let Phase::CheckingRollback { check, ask_at } = &mut self.joining.phase {
            let needs_proof = self.state.version >= PROVEN_SINCE && Rule::ProvenAnswer.holds();
            let memory = if needs_proof {
                memory.and_then(|memory| memory.proven(&self.state, self.me))
            } else {
                memory
            };
            check.answer(now, from, memory);
            if !check.keeps_asking() {
                *ask_at = Instant::ZERO;
            }
        }
    }

    /// Handles a peer's refusal: it is already connected to another machine with this node's key.
    pub(crate) fn take_refused(&mut self) {
        if let Phase::CheckingRollback { check, .. } = &mut self.joining.phase
            && Rule::Copy.holds()
        {
            check.suspect();
        }
    }

    /// Returns to the rollback check if, for [`LONE_AFTER`], enough voters were silent to admit a copy of this
    /// node. Without them it can decide nothing anyway.
    pub(crate) fn withdraw_if_alone(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let voters = &self.state.config.voters;
        let hears =
            |voter: &NodeId| self.joining.heard_joined(*voter).is_some_and(|at| now.since(at) < PATIENCE);
        let heard = voters.iter().filter(|voter| **voter == self.me || hears(voter)).count();
        let may_go_on = self.state.config.may_hold_alone(self.me)
            || voters.len() - heard < one_of_each_majority(self.me, voters)
            || !(Rule::RollbackCheck.holds() && Rule::Copy.holds());
        if may_go_on {
            self.joining.in_touch = now;
        } else if now.since(self.joining.in_touch) >= LONE_AFTER {
            let own = self.own_progress();
            self.joining.phase = Phase::CheckingRollback {
                check: RollbackCheck::new(own, self.reporter.incarnation(), false),
                ask_at: now,
            };
            out.push(Effect::Task(Task::Withdraw));
            self.stop_serving_all(now, out);
        }
    }

    /// Every lease has ended by the time of a withdrawal. But an agent that stood still has not acted on that, and would not until it
    /// has joined again.
    fn stop_serving_all(&mut self, now: Instant, out: &mut Vec<Effect>) {
        for name in self.serving().keys().cloned().collect::<Vec<_>>() {
            self.stop_serving(&name, out);
        }
        self.advance_handovers(now, out);
        self.run_jobs(now, self.reporter.next_place(), out);
    }

    /// The progress that peers will record from this node's next report.
    fn own_progress(&self) -> Memory {
        let (incarnation, term) = (self.reporter.incarnation(), self.raft.term);
        // Peers remember the longest log that this node ever had.
        Memory { incarnation, term, durable: self.raft.durable.max(self.joining.known), ..Memory::default() }
    }

    /// Handles a newly connected peer, which has missed earlier requests and may be waiting for a report.
    pub(crate) fn on_peer_connected(&mut self, now: Instant) {
        self.upgrading.on_peer_connected(now);
        if let Phase::CheckingRollback { ask_at, .. } = &mut self.joining.phase {
            *ask_at = Instant::ZERO;
        }
        self.reporter.expedite();
    }

    pub(crate) fn run_rollback_check(&mut self, unix: Now, out: &mut Vec<Effect>) {
        let (now, told) = (unix.at, self.own_progress());
        let is_doubtful_copy = self.is_doubtful_copy(now);
        let Phase::CheckingRollback { check, ask_at } = &mut self.joining.phase else { return };
        if now < *ask_at {
            return;
        }
        if !Rule::RollbackCheck.holds() {
            self.joining.phase = Phase::Running;
            return out.push(Effect::Task(Task::Join));
        }
        // Store the empty records, so that the next agent of this boot knows that nothing was promised.
        out.push(Effect::StoreRecords(self.leases.records().clone()));
        let voters = &self.state.config.voters;
        let patience_ends = self.started.after(ROLLBACK_CHECK_GRACE);
        let is_heard_out = now >= patience_ends || check.missing(self.me, voters).next().is_none();
        let mut judged = check.judge(now, self.me, voters);
        if is_doubtful_copy && matches!(judged, RollbackStatus::Announce | RollbackStatus::Complete) {
            judged = RollbackStatus::Outdated { seen: told.clone() };
        }
        if let RollbackStatus::Outdated { seen } = &judged
            && let Some(beyond) = self.beyond(now, seen)
        {
            Mark::Rejoined.hit();
            self.joining.phase = Phase::Rejoining;
            self.leases.forget_promises(now, beyond.durable.1);
            return out.extend([
                Effect::StoreRecords(self.leases.records().clone()),
                Effect::Task(Task::Rejoin(beyond)),
            ]);
        }
        let Phase::CheckingRollback { check, ask_at } = &mut self.joining.phase else { return };
        match judged {
            RollbackStatus::Complete if is_heard_out || check.may_be_copy() => {
                (self.joining.phase, self.joining.in_touch) = (Phase::Running, now);
                out.push(Effect::Task(Task::Join));
                self.release_changed_endpoints(now, out);
            }
            RollbackStatus::Waiting
            | RollbackStatus::Complete
            | RollbackStatus::Announce
            | RollbackStatus::Outdated { .. } => {
                let is_due = judged == RollbackStatus::Announce;
                if is_due {
                    check.announced(told);
                }
                for peer in check.missing(self.me, voters) {
                    send(out, peer, &Message::Recall);
                }
                *ask_at = now.after(ROLLBACK_CHECK_EVERY);
                if is_due {
                    self.report(unix, out);
                }
            }
        }
    }

    /// Whether a report is for this mesh and its version. An old image may date from before the version that reports are signed
    /// for now.
    pub(crate) fn may_read(&self, verified: &VerifiedReport) -> bool {
        verified.cluster == self.state.cluster
            && (self.state.version.has(verified.signed.bytes()) || self.is_outdated())
    }

    /// Whether this node waits to join, because another machine has or had its key.
    const fn may_be_copy(&self) -> bool {
        matches!(&self.joining.phase, Phase::CheckingRollback { check, .. } if check.may_be_copy())
    }

    /// Whether this may be a copy that lacks entries which the original acknowledged after its last report. A leader would send them
    /// again at once. Without one, the copy could help to elect a third voter that lacks them too, or go on leading.
    fn is_doubtful_copy(&self, now: Instant) -> bool {
        if !self.may_be_copy() {
            return false;
        }
        let voters = &self.state.config.voters;
        let is_fresh = |row: &&Row| voters.contains(&row.report.from) && now.since(row.received) < PATIENCE;
        let rows = self.peer_table.rows().values().filter(is_fresh);
        let reports = rows.map(|row| &row.report).filter(|report| report.from != self.me);
        let own = self.own_progress().durable;
        (voters.len() > 2 || self.raft.voted_for == self.me)
            && reports.clone().any(|report| report.log.durable > own)
            && reports.clone().all(|report| report.log.leader != Some(report.from))
    }

    /// Whether this node knows that its store is an old image.
    fn is_outdated(&self) -> bool {
        matches!(&self.joining.phase, Phase::CheckingRollback { check, .. } if check.is_outdated())
    }

    /// The point up to which this node may have lost votes and entries, once enough other voters have
    /// reported.
    fn beyond(&self, now: Instant, seen: &Memory) -> Option<Memory> {
        let voters = &self.state.config.voters;
        let others: BTreeSet<NodeId> =
            self.peers().filter(|peer| voters.contains(peer) || self.state.wants_vote(*peer)).collect();
        let is_fresh = |row: &&Row| others.contains(&row.report.from) && now.since(row.received) < PATIENCE;
        let reports: Vec<&Report> =
            self.peer_table.rows().values().filter(is_fresh).map(|row| &*row.report).collect();
        let own = self.own_progress();
        if is_overstated(&reports, &own.clone().join(seen.clone())) {
            return None;
        }
        let terms = reports.iter().map(|report| report.log.term);
        let term = terms.fold(seen.term.max(own.term), u64::max).saturating_add(1);
        let durable = reports.iter().map(|report| report.log.durable).fold(seen.durable, Ord::max);
        let durable = if self.knows_all_voters(&reports, &others) {
            durable
        } else if 2 * reports.len() > others.len() + 1 {
            // A voter that this node does not know may have a longer log. So a leader has to be elected without this node's vote first.
            (term, durable.1)
        } else {
            return None;
        };
        let incarnation = seen.incarnation.max(own.incarnation).saturating_add(1);
        let is_honest = (term - own.term).max(incarnation - own.incarnation) <= LEAP_MAX;
        is_honest.then_some(Memory { incarnation, term, durable, ..Memory::default() })
    }

    /// Whether one of these reports is from a voter of each majority that this node was ever part of.
    fn knows_all_voters(&self, reports: &[&Report], others: &BTreeSet<NodeId>) -> bool {
        let Config { index, voters, .. } = &self.state.config;
        if reports.iter().all(|report| report.config.index <= *index) {
            let known = reports.iter().filter(|report| voters.contains(&report.from)).count();
            return known >= one_of_each_majority(self.me, voters);
        }
        let knows =
            |report: &&Report| report.reach.iter().all(|(node, _)| self.state.members.contains_key(node));
        reports.len() == others.len() && reports.iter().all(knows)
    }

    /// The status text that explains why this node has not joined.
    pub(crate) fn waiting(&self, now: Instant) -> Option<alloc::string::String> {
        match &self.joining.phase {
            Phase::Running => None,
            Phase::CheckingRollback { check, .. } if check.is_outdated() => Some(alloc::format!(
                "the data of {name} is older than what the other servers saw of it: it was restored from an old image, or its disk lost \
                 data. It rejoins by itself when it has been connected with {needed} of them for 10 s",
                name = self.state.name_of(self.me),
                needed = one_of_each_majority(self.me, &self.state.config.voters)
            )),
            Phase::CheckingRollback { check, .. } if check.may_be_copy() => Some(alloc::format!(
                "this machine has the key and the data of {name}, but {name} last ran on another \
                 machine. It joins when that machine has been silent for 10 s. If this is a copy, switch \
                 it off, or delete its data and join it as a new server",
                name = self.state.name_of(self.me)
            )),
            Phase::CheckingRollback { check, .. } => {
                let missing: Vec<_> = check
                    .missing(self.me, &self.state.config.voters)
                    .map(|node| self.state.name_of(node))
                    .collect();
                let remedy = if now.since(self.joining.in_touch) < LONG_WAIT {
                    ""
                } else {
                    ". If these were replaced while this server was away, remove this server, delete its \
                     data and join it as a new one"
                };
                Some(alloc::format!(
                    "waiting for the other voters to confirm that its data is current; not answered yet: \
                     {}{remedy}",
                    missing.join(", ")
                ))
            }
            Phase::Isolated => {
                Some("it was isolated by its peers: run `stead cases` on one of them to see why".into())
            }
            Phase::Rejoining => Some("its data is outdated: the agent restarts to rejoin".into()),
        }
    }
}

/// Whether one report claims a term or a log that neither another report nor this node's own progress comes near. Honest peers agree
/// as soon as they have a leader. With a single peer, there is nothing to compare.
fn is_overstated(reports: &[&Report], own: &Memory) -> bool {
    let stands_out = |own: u64, of: fn(&Report) -> u64, margin: u64| {
        let mut all = Vec::from_iter(reports.iter().map(|report| of(report)));
        all.sort_unstable();
        matches!(all[..], [.., second, highest] if highest > second.max(own).saturating_add(margin))
    };
    Rule::ProvenAnswer.holds()
        && (reports.iter().any(|report| report.log.durable.0 > report.log.term)
            || stands_out(own.term, |report| report.log.term, TERM_JUMP_MAX)
            || stands_out(own.durable.1, |report| report.log.durable.1, ENTRIES_AHEAD_MAX))
}
