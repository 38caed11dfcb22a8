//! One step of a keeper: its inputs and its outputs.

use super::local::{Action, Local, Marker};
use super::record::{Change, Position, Record};
use super::relay::Access;
use super::seen::{DatabaseSeen, Problem};
use super::spec::{Alone, Engine};
use crate::id::NodeId;
use crate::rules::{Rule, Rules};
use crate::time::{Instant, Span};
use alloc::collections::{BTreeMap, BTreeSet};

/// Everything that a keeper decides on.
#[derive(Clone, Debug)]
pub struct Facts<'a> {
    pub me: NodeId,
    pub now: Instant,
    pub engine: Engine,
    pub alone: Alone,
    pub patience: Span,
    /// It may be outdated. It never goes back while one keeper runs.
    pub record: Option<&'a Record>,
    /// The servers that should have a copy, and the primary.
    pub servers: &'a BTreeSet<NodeId>,
    /// Those of them that are named in `on`, and are not drained.
    pub in_service: &'a BTreeSet<NodeId>,
    /// The servers whose quarantine is in force.
    pub quarantined: &'a BTreeSet<NodeId>,
    /// The first server in `on`.
    pub first: Option<NodeId>,
    pub voters: usize,
    /// The holder of the endpoint that the primary follows.
    pub holder: Option<NodeId>,
    /// See [`super::spec::DatabaseSpec::is_direct`].
    pub is_direct: bool,
    /// The recent reports of the other servers that this one's relay reaches.
    pub peers: &'a BTreeMap<NodeId, DatabaseSeen>,
    pub local: &'a Local,
}

/// A keeper's decision. Apply `access` first, then publish `seen`, then carry out `action`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Step {
    pub access: Access,
    pub seen: DatabaseSeen,
    pub action: Option<Action>,
    /// Whether writers are waiting for the next step.
    pub is_urgent: bool,
    /// Whether other data has taken the database's place, or is about to. Keep the application from it, and look into it.
    pub has_newcomer: bool,
}

impl Facts<'_> {
    /// See rule DB4.
    pub(super) fn restarts_writable(&self) -> bool {
        self.is_direct && self.engine == Engine::Postgres
    }
}

/// A step under construction.
pub(super) struct Turn<'a> {
    pub(super) facts: &'a Facts<'a>,
    pub(super) step: Step,
    pub(super) change: Option<Change>,
    pub(super) nonce: u64,
    pub(super) rules: Rules,
    /// The actions that have failed and must wait, by [`Action::as_str`].
    pub(super) paused: BTreeSet<&'static str>,
    /// False if the database was stopped by somebody else on a drained server, as for maintenance, or by a package manager.
    pub(super) may_start: bool,
    /// Whether any other server would be a better primary.
    pub(super) must_leave: bool,
    /// Whether any action was wanted, even a paused one.
    pub(super) wants_action: bool,
}

impl Turn<'_> {
    /// The first action of a step wins. Returns whether this one did.
    pub(super) fn act(&mut self, action: Action) -> bool {
        self.wants_action = true;
        let wins = self.step.action.is_none() && !self.paused.contains(action.as_str());
        if wins {
            self.step.action = Some(action);
        }
        wins
    }

    /// The first problem of a step wins.
    pub(super) fn complain(&mut self, problem: Problem) {
        self.step.seen.problem.get_or_insert(problem);
    }

    /// Whether the application here could use no other primary. If this one stays down, the endpoint moves first.
    pub(super) fn must_stay(&self) -> bool {
        self.facts.is_direct && self.facts.holder == Some(self.facts.me) && !self.must_leave
    }

    pub(super) fn start_if_allowed(&mut self) {
        if self.may_start {
            self.act(Action::Start);
        }
    }

    /// The most that a copy claims to have got from the primary of this epoch. One of an earlier epoch may be ahead by commits that
    /// were never acknowledged.
    pub(super) fn furthest_copy(&self, record: &Record) -> Option<Position> {
        let followers = self.believed_copies().filter(|peer| peer.followed == record.epoch);
        followers.filter_map(|peer| peer.position).max()
    }

    pub(super) fn believed_copies(&self) -> impl Iterator<Item = &DatabaseSeen> {
        let facts = self.facts;
        let is_believed = |node: &NodeId| facts.servers.contains(node) && !facts.quarantined.contains(node);
        facts.peers.iter().filter(move |(node, _)| is_believed(node)).map(|(_, peer)| peer)
    }

    pub(super) fn is_below_floor(&self, record: &Record) -> bool {
        self.facts.local.server.position().is_some_and(|at| at < record.floor)
            && self.rules.has(Rule::D5Floor)
    }
}

impl Marker {
    pub(super) const fn of(record: &Record) -> Self {
        Self { epoch: record.epoch, primary: record.primary }
    }
}
