//! A writable primary: which copies its commits wait for (rules DB1 and DB2), and when it hands over.

use super::backoff::Backoff;
use super::local::{Action, Awaited, Writable};
use super::record::{Change, Position, Record};
use super::seen::Stage;
use super::spec::{Alone, Engine};
use super::turn::Turn;
use crate::id::NodeId;
use crate::marks::Mark;
use crate::rules::Rule;
use crate::time::{Instant, Span};
use alloc::collections::{BTreeMap, BTreeSet};

/// Writers wait while a joining copy receives the rest.
const JOIN_LAG_BYTES_MAX: u64 = 16 << 20;
/// The pause before a copy that was too slow may hold up writers again.
const REJOIN: [Span; 2] = [Span::from_ms(500), Span::from_ms(120_000)];
/// After a failure of the database alone, it stays away from the endpoint's holder for this long.
pub const FAILBACK_AFTER: Span = Span::from_ms(600_000);

#[derive(Debug, Default)]
pub(super) struct Leading {
    term: Option<Term>,
    /// The last revision at which a copy was proposed. That request can be committed until the revision changes.
    proposed_at: Option<u64>,
    rejoins: Backoff,
}

/// An uninterrupted time as a writable primary.
#[derive(Debug)]
struct Term {
    epoch: u64,
    since: Instant,
    /// The endpoint's holder at the start, until that changes.
    first_holder: Option<NodeId>,
    /// For each awaited copy: the position that it must confirm next, and since when.
    owed: BTreeMap<NodeId, (u64, Instant)>,
    /// The synchronous copies that confirm commits but could not take over, and since when.
    unable: BTreeMap<NodeId, Instant>,
    joining: Option<Joining>,
    shrinking_since: Option<Instant>,
    /// Whether the checkpoint that shortens a switchover was written.
    is_leaving: bool,
}

#[derive(Clone, Copy, Debug)]
struct Joining {
    node: NodeId,
    progress: Progress,
}

#[derive(Clone, Copy, Debug)]
enum Progress {
    Setting,
    Proven,
    /// Commits up to `lsn` may have been acknowledged without the copy.
    Reaching {
        lsn: u64,
        since: Instant,
    },
    Proposed {
        floor: Position,
    },
}

impl Leading {
    pub(super) fn end(&mut self) {
        self.term = None;
    }

    pub(super) const fn is_under_way(&self) -> bool {
        self.term.is_some()
    }

    pub(super) fn setting_changed(&mut self, now: Instant, is_done: bool) {
        let Some(term) = &mut self.term else { return };
        if let Some(Joining { node, progress: Progress::Setting }) = term.joining {
            term.joining = is_done.then_some(Joining { node, progress: Progress::Proven });
            if !is_done {
                self.rejoins.extend(now, REJOIN);
            }
        }
    }

    pub(super) fn step(&mut self, turn: &mut Turn<'_>, record: &Record, server: &Writable) {
        let facts = turn.facts;
        let mut term = self.term.take().filter(|term| term.epoch == record.epoch).unwrap_or(Term {
            epoch: record.epoch,
            since: facts.now,
            first_holder: facts.holder,
            owed: BTreeMap::new(),
            unable: BTreeMap::new(),
            joining: None,
            shrinking_since: None,
            is_leaving: false,
        });
        let awaited = server.awaited.as_ref().map(Awaited::nodes).unwrap_or_default();
        term.follow_copies(facts.now, server, &awaited);
        term.follow_offers(turn, record);
        self.advance_join(&mut term, turn, record, server, &awaited);
        let is_settled = self.settle_setting(&mut term, turn, record, server, &awaited);
        term.open(turn, record, server, &awaited);
        // Nothing may be acknowledged while the database could still be given back.
        if facts.engine == Engine::MariaDb && record.previous.is_some() {
            (turn.step.access.applications, turn.step.seen.stage) = (false, Stage::Switching);
            turn.change = Some(Change::Shrink(BTreeSet::new()));
        }
        prepare(turn, server);
        if is_settled && turn.step.seen.stage == Stage::Primary && !term.switch_over(turn, record) {
            self.begin_join(&mut term, turn, record, server);
        }
        if matches!(turn.change, Some(Change::Grow { .. })) {
            self.proposed_at = Some(record.revision);
        }
        self.term = Some(term);
    }

    fn advance_join(
        &mut self,
        term: &mut Term,
        turn: &mut Turn<'_>,
        record: &Record,
        server: &Writable,
        awaited: &BTreeSet<NodeId>,
    ) {
        let facts = turn.facts;
        let joining = term.joining.take().filter(|joining| !record.synced.contains(&joining.node));
        let Some(Joining { node, progress }) = joining else { return };
        let replayed = server.senders.get(&node).map_or(0, |sender| sender.replayed);
        let progress = match progress {
            _ if !awaited.contains(&node) || term.is_overdue(turn, node) => None,
            Progress::Setting => None,
            Progress::Proven => {
                let lsn = match facts.engine {
                    Engine::Postgres => server.position.lsn,
                    // The copy has confirmed the proof's commit, and so all earlier ones.
                    Engine::MariaDb => replayed,
                };
                Some(Progress::Reaching { lsn, since: facts.now })
            }
            Progress::Reaching { lsn, .. } if replayed >= lsn || !turn.rules.has(Rule::D1CatchUp) => {
                Some(Progress::Proposed { floor: Position { lsn: replayed, ..server.position } })
            }
            Progress::Reaching { since, .. } => (facts.now.since(since) < facts.patience).then_some(progress),
            Progress::Proposed { .. } => Some(progress),
        };
        match progress {
            None => self.rejoins.extend(facts.now, REJOIN),
            Some(Progress::Proposed { floor }) => turn.change = Some(Change::Grow { node, floor }),
            Some(Progress::Setting | Progress::Proven | Progress::Reaching { .. }) => {
                turn.step.is_urgent = true
            }
        }
        term.joining = progress.map(|progress| Joining { node, progress });
    }

    /// Removes copies from the log, then from the setting. Returns whether both agree, and nothing is under way.
    fn settle_setting(
        &mut self,
        term: &mut Term,
        turn: &mut Turn<'_>,
        record: &Record,
        server: &Writable,
        awaited: &BTreeSet<NodeId>,
    ) -> bool {
        let facts = turn.facts;
        let is_awaited = |node: &NodeId| awaited.contains(node) || !turn.rules.has(Rule::D1Order);
        let fit = |node: &NodeId| facts.servers.contains(node) && is_awaited(node);
        let mut staying: BTreeSet<NodeId> = record.synced.iter().copied().filter(fit).collect();
        // Writers that must wait anyhow gain nothing if the last copies leave, and those could still take over.
        if facts.alone == Alone::Write || staying.iter().any(|node| term.may_stay(turn, *node)) {
            staying.retain(|node| term.may_stay(turn, *node));
        }
        let leaving: BTreeSet<NodeId> = record.synced.difference(&staying).copied().collect();
        staying.extend(term.joining.map(|joining| joining.node));
        let is_removal = server.awaited.is_none() || !awaited.is_subset(&staying);
        // A request of an earlier agent, or a late one of this, could still add a copy to the log.
        let is_fresh = record.nonce == turn.nonce && self.proposed_at != Some(record.revision);
        let needs_entry = !leaving.is_empty() || (is_removal && !is_fresh && turn.rules.has(Rule::D2Fresh));
        let wanted = if staying.is_empty() && facts.alone == Alone::Wait {
            Awaited::Forever
        } else {
            Awaited::Copies(staying)
        };
        if needs_entry {
            if term.shrinking_since.is_none() {
                self.rejoins.extend(facts.now, REJOIN);
            }
            turn.change = Some(Change::Shrink(leaving));
        }
        term.shrinking_since = needs_entry.then(|| term.shrinking_since.unwrap_or(facts.now));
        let is_set = server.awaited.as_ref() == Some(&wanted);
        if !is_set && (!needs_entry || !turn.rules.has(Rule::D2Order)) {
            let is_addition = wanted == Awaited::Forever || !wanted.nodes().is_subset(awaited);
            turn.act(if is_addition { Action::Await(wanted) } else { Action::Relax(wanted) });
        }
        is_set && !needs_entry && term.joining.is_none()
    }

    fn begin_join(&self, term: &mut Term, turn: &mut Turn<'_>, record: &Record, server: &Writable) {
        let facts = turn.facts;
        let is_close = |node: &NodeId| {
            let lag =
                server.senders.get(node).and_then(|sender| server.position.lsn.checked_sub(sender.replayed));
            let peer = facts.peers.get(node).filter(|peer| peer.revision >= record.epoch);
            // A MariaDB copy is `Following` only once it has caught up.
            lag.is_some_and(|lag| lag <= JOIN_LAG_BYTES_MAX || facts.engine == Engine::MariaDb)
                && peer.is_some_and(|peer| peer.stage == Stage::Following)
        };
        let candidate = facts.servers.difference(&record.synced).copied().find(is_close);
        let Some(node) = candidate.filter(|_| self.rejoins.is_over(facts.now)) else { return };
        if !turn.rules.has(Rule::D1Order) {
            turn.change = Some(Change::Grow { node, floor: record.floor });
            return;
        }
        let all = Awaited::Copies(record.synced.iter().copied().chain([node]).collect());
        if turn.act(if turn.rules.has(Rule::D1Proof) { Action::Await(all) } else { Action::Relax(all) }) {
            term.joining = Some(Joining { node, progress: Progress::Setting });
        }
    }
}

impl Term {
    fn follow_copies(&mut self, now: Instant, server: &Writable, awaited: &BTreeSet<NodeId>) {
        self.owed.retain(|node, (lsn, _)| {
            awaited.contains(node) && server.senders.get(node).is_none_or(|sender| sender.flushed < *lsn)
        });
        for node in awaited {
            self.owed.entry(*node).or_insert((server.position.lsn, now));
        }
    }

    fn follow_offers(&mut self, turn: &Turn<'_>, record: &Record) {
        let is_unable = |node: &&NodeId| {
            let peer = turn.facts.peers.get(node).filter(|peer| peer.revision == record.revision);
            peer.is_some_and(|peer| !peer.offers_takeover(record))
        };
        let since = |node: &NodeId| (*node, self.unable.get(node).copied().unwrap_or(turn.facts.now));
        self.unable = record.synced.iter().filter(is_unable).map(since).collect();
    }

    fn may_stay(&self, turn: &Turn<'_>, node: NodeId) -> bool {
        let is_unable =
            self.unable.get(&node).is_some_and(|since| turn.facts.now.since(*since) >= turn.facts.patience);
        !is_unable && !self.is_overdue(turn, node)
    }

    fn is_overdue(&self, turn: &Turn<'_>, node: NodeId) -> bool {
        self.owed.get(&node).is_some_and(|(_, since)| turn.facts.now.since(*since) >= turn.facts.patience)
    }

    fn open(&self, turn: &mut Turn<'_>, record: &Record, server: &Writable, awaited: &BTreeSet<NodeId>) {
        let facts = turn.facts;
        let is_checked = turn.rules.has(Rule::D1Order) && turn.rules.has(Rule::D4Emptied);
        let waits_as_recorded = (record.synced.is_subset(awaited) || !is_checked)
            && (facts.alone == Alone::Write
                || server.awaited.as_ref().is_some_and(|awaited| *awaited != Awaited::NOBODY));
        // Neither a copy nor a majority answers, so another server may be the primary by now.
        let is_cut_off = self.shrinking_since.is_some_and(|since| facts.now.since(since) >= facts.patience)
            && awaited.iter().any(|node| self.is_overdue(turn, *node));
        let has_copies = server.is_checkpointed || !turn.rules.has(Rule::D5Checkpoint);
        let access = &mut turn.step.access;
        access.applications = waits_as_recorded && !is_cut_off;
        access.cancels = server.awaited != Some(Awaited::Forever)
            && self.owed.values().all(|(_, since)| *since == facts.now);
        // MariaDB would take a confirmation from any copy.
        let is_welcome = |node: &NodeId| {
            has_copies && (facts.engine == Engine::Postgres || awaited.is_empty() || awaited.contains(node))
        };
        access.copies = server.slots.intersection(facts.servers).copied().filter(is_welcome).collect();
        turn.step.seen.stage =
            if access.applications && has_copies { Stage::Primary } else { Stage::Switching };
        let replayed = |node| server.senders.get(node).map_or(0, |sender| sender.replayed);
        if let Some(lsn) = record.synced.iter().map(replayed).min().filter(|lsn| *lsn > 0) {
            turn.step.seen.confirmed = Position { lsn: lsn.min(server.position.lsn), ..server.position };
        }
    }

    /// Stops the database if another server should be the primary. From then on, this is like any other stop.
    fn switch_over(&mut self, turn: &mut Turn<'_>, record: &Record) -> bool {
        let facts = turn.facts;
        self.first_holder.take_if(|first| Some(*first) != facts.holder);
        let may_follow =
            facts.is_direct || self.first_holder.is_none() || facts.now.since(self.since) >= FAILBACK_AFTER;
        let must_leave = turn.must_leave;
        let is_wanted = |node: &NodeId| {
            !facts.quarantined.contains(node) && (must_leave || (may_follow && Some(*node) == facts.holder))
        };
        let is_ready = |node: &NodeId| {
            facts
                .peers
                .get(node)
                .is_some_and(|peer| peer.stage == Stage::Following && peer.offers_takeover(record))
        };
        if !record.synced.intersection(facts.in_service).any(|node| is_wanted(node) && is_ready(node)) {
            self.is_leaving = false;
        } else if !self.is_leaving {
            self.is_leaving = turn.act(Action::Checkpoint);
        } else if turn.act(Action::Stop) {
            Mark::DatabaseSwitchedOver.hit();
            (turn.step.access.applications, turn.step.seen.stage) = (false, Stage::Switching);
            turn.step.access.keeps_sessions = true;
        }
        self.is_leaving
    }
}

/// The slots come before the checkpoint, which could remove log files that a copy needs.
fn prepare(turn: &mut Turn<'_>, server: &Writable) {
    let facts = turn.facts;
    if !server.is_configured {
        turn.act(Action::Configure);
    }
    let is_missing = |node: &NodeId| facts.servers.contains(node) && !server.slots.contains(node);
    let add: BTreeSet<NodeId> = facts.peers.keys().copied().filter(is_missing).collect();
    if !add.is_empty() || !server.slots.is_subset(facts.servers) {
        turn.act(Action::SetSlots { add, keep: facts.servers.clone() });
    }
    if !server.is_checkpointed && turn.rules.has(Rule::D5Checkpoint) {
        turn.act(Action::Checkpoint);
    }
}
