//! What an observer who sees everything remembers, and the rules of safety that he checks in each step.
//!
//! **Invariant.** It asks the product nothing but who votes and who is the primary, so that a wrong rule cannot excuse itself.

use super::Story;
use super::faults::Fault;
use super::site::{NODES, SERVERS, WITNESS};
use crate::three_weeks::MINUTE_MS;
use std::collections::BTreeMap;
use stead_proto::id::NodeId;
use stead_proto::incident::IncidentKind;

/// After so long a silence of a web server, or of the witness, the holder may vote alone. Both are a little less than the product's.
const SERVER_LOST_MS: u64 = 28_000;
const WITNESS_LOST_MS: u64 = 59 * MINUTE_MS;
/// All vote again so long after all can talk.
const VOTES_RETURN_MS: u64 = 25_000;
/// No copy that lacks commits takes over sooner.
const LATE_COPY_WAITS_MS: u64 = 110_000;
/// The product measures what a copy lacks from the log's entry, which follows the first missing commit.
const LOSS_UNSEEN_MS: u64 = 10_000;
/// The other nodes learn of a flood within this time.
const FLOOD_KNOWN_MS: u64 = 10_000;

#[derive(Debug, Default)]
pub(super) struct Watch {
    /// When each node was last heard by both others, by the cores' time.
    heard_ms: BTreeMap<NodeId, u64>,
    /// When two nodes last could not talk, by the cores' time.
    apart_ms: u64,
    /// Whether the holder has, or has lately had, a reason to vote alone.
    pub(super) may_vote_alone: bool,
    /// When each server last had every acknowledged commit, and when the log last said so.
    complete_ms: BTreeMap<NodeId, u64>,
    pub(super) trusted_ms: BTreeMap<NodeId, u64>,
    /// When the last commit was acknowledged, and the number of those so far.
    written: (u64, u64),
    /// The takeovers that have lost commits, as far as they were checked.
    losses: usize,
    flood_since_ms: Option<u64>,
    voters: usize,
}

impl Story {
    pub(super) fn watch_step(&mut self) {
        self.watch_links();
        self.check_losses();
        self.watch_copies();
        self.check_jobs();
        self.check_suspicion();
    }

    /// Whether the holder takes writes, and some visitors reach it.
    pub(super) fn is_served(&self) -> bool {
        self.run.fate().is_none_or(|(_, share_ppm)| share_ppm < 500_000)
    }

    /// A commit that a late copy lacked must stay on the server that had it.
    pub(super) fn check_that_lost_commits_are_kept(&mut self) {
        let is_kept = |commits| self.run.servers.values().any(|server| server.postgres.keeps(commits));
        if !self.run.lost.iter().all(is_kept) {
            self.run.world.checker.fail("lost_commits_are_kept", "no server has them any more".into());
        }
    }

    fn watch_links(&mut self) {
        let now_ms = self.awake_ms();
        for node in NODES {
            let others = NODES.into_iter().filter(|other| *other != node);
            if others.clone().any(|other| self.run.is_heard(node, other)) {
                self.watch.heard_ms.insert(node, now_ms);
            }
            let is_full = self.faults.contains(&Fault::DiskFull(node));
            if is_full || !others.into_iter().all(|other| self.run.is_heard(node, other)) {
                self.watch.apart_ms = now_ms;
            }
            let silent_ms = now_ms - self.watch.heard_ms.get(&node).copied().unwrap_or(now_ms);
            let lost_ms = if node == WITNESS { WITNESS_LOST_MS } else { SERVER_LOST_MS };
            // A later loss, such as that of the holder itself, excuses no votes that are gone already.
            if silent_ms >= lost_ms && self.run.world.state.config.voters.len() == NODES.len() {
                self.watch.may_vote_alone = true;
            }
        }
        if now_ms - self.watch.apart_ms >= VOTES_RETURN_MS {
            self.watch.may_vote_alone = false;
        }
    }

    fn watch_copies(&mut self) {
        let now_ms = self.run.now_ms();
        if self.watch.written.1 != self.run.outcome.writes {
            self.watch.written = (now_ms, self.run.outcome.writes);
        }
        let record = self.run.world.state.databases.get(&self.run.name);
        for (node, server) in &self.run.servers {
            if server.postgres.log().is_some_and(|log| self.run.acknowledged.missing_in(log) == 0) {
                self.watch.complete_ms.insert(*node, now_ms);
            }
            if record.is_some_and(|record| record.primary == *node || record.synced.contains(node)) {
                self.watch.trusted_ms.insert(*node, now_ms);
            }
        }
    }

    /// A copy that lacks commits takes over only after a wait that grows with what it lacks, and after the operator was told.
    fn check_losses(&mut self) {
        if std::mem::replace(&mut self.watch.losses, self.run.lost.len()) == self.run.lost.len() {
            return;
        }
        if self.hostile().is_some() {
            // During an absence, an isolated primary is replaced at once.
            return;
        }
        let (written_ms, _) = self.watch.written;
        let complete_ms = self.run.holder().and_then(|holder| self.watch.complete_ms.get(&holder));
        let loss_ms = written_ms.saturating_sub(complete_ms.copied().unwrap_or_default());
        let waited_ms = self.run.now_ms() - written_ms;
        let was_told =
            self.run.world.notifications.iter().any(|told| told.text.contains("stead database wait"));
        if waited_ms < LATE_COPY_WAITS_MS.max(loss_ms.saturating_sub(LOSS_UNSEEN_MS)) {
            let what = format!("the commits of {loss_ms} ms were given up after {waited_ms} ms");
            self.run.world.checker.fail("late_copy_waits", what);
        } else if !was_told {
            self.run.world.checker.fail("late_copy_is_announced", "commits were given up unannounced".into());
        }
    }

    fn check_jobs(&mut self) {
        let mut is_active =
            |node| self.run.application(node).is_some_and(|application| application.guard.is_active());
        if SERVERS.into_iter().all(&mut is_active) {
            self.run.world.checker.fail("one_set_of_jobs", "both servers run the application".into());
        }
    }

    fn hostile(&self) -> Option<NodeId> {
        self.faults.iter().find_map(|fault| if let Fault::Flood(node) = fault { Some(*node) } else { None })
    }

    /// Only a server that floods is suspicious, and it never gets the only vote.
    fn check_suspicion(&mut self) {
        let (now_ms, state) = (self.awake_ms(), self.run.world.state.clone());
        let hostile = self.hostile();
        let is_demoted = |node: &NodeId| state.incidents.open(&IncidentKind::Demoted(*node)).is_some();
        if let Some(node) = NODES.into_iter().filter(|node| Some(*node) != hostile).find(is_demoted) {
            self.run.world.checker.fail("honest_is_not_suspicious", format!("{node} is demoted"));
        }
        let voters_before = std::mem::replace(&mut self.watch.voters, state.config.voters.len());
        let Some(hostile) = hostile else { return };
        let is_known = now_ms - *self.watch.flood_since_ms.get_or_insert(now_ms) >= FLOOD_KNOWN_MS;
        if is_known && voters_before > 1 && state.config.voters == [hostile].into() {
            self.run.world.checker.fail("hostile_never_votes_alone", format!("only {hostile} votes"));
        }
    }
}
