//! PostgreSQL on one server, with the agent's real keeper.
//!
//! Unlike the model of [`crate::database`], actions take time and are never interrupted, and the log keeps only the
//! end of each timeline, so that millions of commits cost nothing.

use super::view::{Told, View};
use crate::rng::Rng;
use std::collections::{BTreeMap, BTreeSet};
use stead_proto::features::database::relay::Access;
use stead_proto::features::database::{
    Action, Awaited, Confirmed, Data, DatabaseSeen, DatabasesSeen, Facts, Keeper, Local, Marker, Position,
    Record, Sender, Server, Standby, Verifier, Writable,
};
use stead_proto::id::{NodeId, PublicKey};
use stead_proto::mesh::{Event, Observation};
use stead_proto::rules::Rules;
use stead_proto::time::Span;

const SYSTEM_ID: u64 = 7;
/// The keeper looks again at once after an action.
const ACTIONS_PER_STEP_MAX: usize = 4;

/// The last position of each timeline. A position counts commits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Log(BTreeMap<u32, u64>);

#[derive(Clone, Debug)]
struct Disk {
    log: Log,
    marker: Option<Marker>,
    starts_read_only: bool,
    awaited: Awaited,
}

#[derive(Clone, Debug)]
enum Process {
    Stopped,
    Standby { is_streaming: bool },
    Primary { is_checkpointed: bool, slots: BTreeSet<NodeId>, senders: BTreeMap<NodeId, u64> },
}

/// A primary as its copies see it.
#[derive(Debug)]
pub(crate) struct Source {
    pub(crate) node: NodeId,
    disk: Disk,
    epoch: u64,
    copies: BTreeSet<NodeId>,
}

#[derive(Debug)]
pub(crate) struct Postgres {
    disk: Option<Disk>,
    process: Process,
    keeper: Keeper,
    /// What the relay admits, and for which epoch.
    open: (Access, u64),
    /// The action under way, and when it ends.
    busy: Option<(Action, u64)>,
    /// The last commit, while it waits for the copies.
    waiting: Option<Position>,
    told: Told<DatabaseSeen>,
    roles: Roles,
    peers: BTreeMap<NodeId, DatabaseSeen>,
    /// How long it takes to make a whole copy.
    copy_ms: u64,
    /// Whether the application uses it without the relay.
    is_direct: bool,
    /// The data that has given way to new copies.
    set_aside: Vec<Log>,
}

/// What the keeper needs of one state, which lasts for many steps.
#[derive(Debug, Default)]
struct Roles {
    applied: u64,
    servers: BTreeSet<NodeId>,
    in_service: BTreeSet<NodeId>,
    first: Option<NodeId>,
    holder: Option<NodeId>,
}

impl Log {
    /// How many of these commits `other` lacks.
    pub(crate) fn missing_in(&self, other: &Self) -> u64 {
        let mut begin = 0;
        let missing = |(timeline, end): (&u32, &u64)| {
            let has = other.0.get(timeline).copied().unwrap_or(0).max(std::mem::replace(&mut begin, *end));
            end.saturating_sub(has)
        };
        self.0.iter().map(missing).sum()
    }

    pub(crate) fn add(&mut self, position: Position) {
        self.0.insert(position.timeline, position.lsn);
    }

    fn end(&self) -> Position {
        self.0
            .last_key_value()
            .map_or_else(Position::default, |(timeline, lsn)| Position { timeline: *timeline, lsn: *lsn })
    }

    fn has(&self, position: Position) -> bool {
        self.0.get(&position.timeline) >= Some(&position.lsn)
    }
}

impl Postgres {
    pub(crate) fn empty(copy_ms: u64, rng: &mut Rng) -> Self {
        Self {
            disk: None,
            process: Process::Stopped,
            keeper: Keeper::new(rng.bits(), Confirmed::default(), Rules::SOUND),
            open: Default::default(),
            busy: None,
            waiting: None,
            told: Told::nothing(),
            roles: Roles::default(),
            peers: BTreeMap::new(),
            copy_ms,
            is_direct: false,
            set_aside: Vec::new(),
        }
    }

    /// The database that the mesh adopts.
    pub(crate) fn found(&mut self) {
        let log = Log([(1, 1)].into());
        self.disk = Some(Disk { log, marker: None, starts_read_only: false, awaited: Awaited::NOBODY });
        self.process = primary(true);
    }

    /// After a power cut.
    pub(crate) fn restart(&mut self, rng: &mut Rng) {
        let keeper = Keeper::new(rng.bits(), self.keeper.confirmed(), Rules::SOUND);
        let (disk, set_aside) = (self.disk.take(), std::mem::take(&mut self.set_aside));
        *self = Self { disk, set_aside, keeper, is_direct: self.is_direct, ..Self::empty(self.copy_ms, rng) };
    }

    /// The server process ends, and its data stays.
    pub(crate) fn crash(&mut self) {
        self.process = Process::Stopped;
        self.waiting = None;
    }

    /// The system starts the database as its files say.
    pub(crate) fn start_at_boot(&mut self) {
        let Some(disk) = &self.disk else { return };
        self.process =
            if disk.starts_read_only { Process::Standby { is_streaming: false } } else { primary(true) };
    }

    /// The system starts a database that no keeper has marked yet.
    pub(crate) fn start_if_unmanaged(&mut self) {
        if self.disk.as_ref().is_some_and(|disk| disk.marker.is_none() && !disk.starts_read_only) {
            self.process = primary(true);
        }
    }

    /// After the agent alone has restarted. The database and the relay go on.
    pub(crate) fn restart_keeper(&mut self, rng: &mut Rng) {
        self.keeper = Keeper::new(rng.bits(), self.keeper.confirmed(), Rules::SOUND);
        (self.busy, self.told, self.roles) = (None, Told::nothing(), Roles::default());
    }

    pub(crate) fn deadline_ms(&self) -> Option<u64> {
        self.busy.as_ref().map(|(_, until_ms)| *until_ms)
    }

    pub(crate) fn log(&self) -> Option<&Log> {
        self.disk.as_ref().map(|disk| &disk.log)
    }

    /// Whether its data, or any that it has set aside, has all of these commits.
    pub(crate) fn keeps(&self, commits: &Log) -> bool {
        self.log().into_iter().chain(&self.set_aside).any(|log| log.has(commits.end()))
    }

    pub(crate) const fn is_running(&self) -> bool {
        !matches!(self.process, Process::Stopped)
    }

    /// The epoch in which the application can write. Without the relay, nothing keeps it from a writable server.
    pub(crate) fn open_for(&self) -> Option<u64> {
        if !matches!(self.process, Process::Primary { .. }) {
            None
        } else if self.is_direct {
            Some(self.disk.as_ref()?.marker?.epoch)
        } else {
            self.open.0.applications.then_some(self.open.1)
        }
    }

    pub(crate) fn source(&self, node: NodeId) -> Option<Source> {
        let disk = self.disk.as_ref().filter(|_| matches!(self.process, Process::Primary { .. }))?;
        Some(Source { node, disk: disk.clone(), epoch: self.open.1, copies: self.open.0.copies.clone() })
    }

    /// Begins a commit, unless one waits.
    pub(crate) fn write(&mut self) {
        if let Some(disk) = self.disk.as_mut().filter(|_| self.waiting.is_none()) {
            let end = disk.log.end();
            disk.log.add(*self.waiting.insert(Position { lsn: end.lsn + 1, ..end }));
        }
    }

    /// Takes the positions of the connected copies. Returns a commit that no longer waits.
    pub(crate) fn confirm(&mut self, copies: BTreeMap<NodeId, u64>) -> Option<Position> {
        let (Process::Primary { senders, .. }, Some(disk)) = (&mut self.process, &self.disk) else {
            return None;
        };
        *senders = copies;
        let Awaited::Copies(awaited) = &disk.awaited else { return None };
        self.waiting.take_if(|commit| awaited.iter().all(|node| senders.get(node) >= Some(&commit.lsn)))
    }

    /// Receives the log of the primary. Returns how far this copy is, if it is connected.
    pub(crate) fn follow(&mut self, source: Option<&Source>, is_full: bool) -> Option<u64> {
        let (Process::Standby { is_streaming }, Some(disk)) = (&mut self.process, &mut self.disk) else {
            return None;
        };
        let from = source.map(|source| &source.disk.log).filter(|from| from.has(disk.log.end()));
        *is_streaming = from.is_some();
        if disk.log != *from? && is_full {
            self.process = Process::Stopped;
            return None;
        }
        disk.log.0.extend(&from?.0);
        Some(disk.log.end().lsn)
    }

    /// `is_up` tells which servers the relay reaches.
    pub(crate) fn step(
        &mut self,
        view: &View<'_>,
        source: Option<&Source>,
        is_up: impl Fn(NodeId) -> bool,
        events: &mut Vec<Event>,
    ) {
        let mut seen = None;
        for _ in 0..ACTIONS_PER_STEP_MAX {
            if let Some((action, _)) = self.busy.take_if(|(_, until_ms)| view.now.unix_ms >= *until_ms) {
                let result = self.carry_out(&action, source, view.is_full);
                self.keeper.finished(view.now.at, &action, result.map_err(Into::into));
            }
            if self.busy.is_some() {
                break;
            }
            seen = self.decide(view, &is_up);
            if self.busy.is_none() {
                break;
            }
        }
        if let Some(seen) = seen.and_then(|seen| self.told.news(seen)) {
            events.push(Event::Observed(Observation::Databases(Box::new(DatabasesSeen {
                relay_key: PublicKey([1; 32]),
                relay_port: 7_834,
                relay_problem: None,
                verifier: Verifier::default(),
                copies: [(view.name.clone(), seen)].into(),
            }))));
        }
    }

    fn decide(&mut self, view: &View<'_>, is_up: impl Fn(NodeId) -> bool) -> Option<DatabaseSeen> {
        let View { me, now, state, name, decided, .. } = *view;
        let (spec, record) = (state.site.databases.get(name)?, state.databases.get(name));
        self.is_direct = spec.is_direct;
        if self.roles.applied != state.applied {
            self.roles = Roles {
                applied: state.applied,
                servers: state.database_servers(name),
                in_service: state.database_candidates(name),
                first: state.database_origin(name),
                holder: state.database_holder(name),
            };
        }
        if !self.roles.servers.contains(&me) {
            self.open = Default::default();
            return None;
        }
        let seen = |node: NodeId| {
            decided.database_peers.get(&node)?.seen.as_ref()?.copies.get(name).filter(|_| is_up(node))
        };
        self.peers.retain(|node, _| seen(*node).is_some());
        self.peers
            .extend(decided.database_peers.keys().filter_map(|node| Some((*node, seen(*node)?.clone()))));
        let step = self.keeper.step(&Facts {
            me,
            now: now.at,
            engine: spec.engine(),
            quarantined: &state.quarantined(),
            alone: spec.alone,
            patience: Span::from_ms(spec.patience_ms.into()),
            record,
            servers: &self.roles.servers,
            in_service: &self.roles.in_service,
            first: self.roles.first,
            voters: state.config.voters.len(),
            holder: self.roles.holder,
            is_direct: spec.is_direct,
            peers: &self.peers,
            local: &self.observe(),
        });
        self.open = (step.access, record.map_or(0, |record| record.epoch));
        self.busy = step.action.map(|action| {
            let until_ms = now.unix_ms + takes_ms(&action, self.copy_ms);
            (action, until_ms)
        });
        Some(step.seen)
    }

    fn observe(&self) -> Local {
        let Some(Disk { log, marker, starts_read_only, awaited }) = &self.disk else {
            return Local::default();
        };
        let (position, is_configured) = (log.end(), true);
        let server = match &self.process {
            Process::Stopped => Server::Stopped,
            &Process::Standby { is_streaming } => {
                Server::Standby(Standby { position, is_streaming, is_configured, ..Standby::default() })
            }
            Process::Primary { is_checkpointed, slots, senders } => Server::Writable(Writable {
                position,
                is_configured,
                is_checkpointed: *is_checkpointed,
                awaited: Some(awaited.clone()),
                slots: slots.clone(),
                senders: senders
                    .iter()
                    .map(|(node, &lsn)| (*node, Sender { flushed: lsn, replayed: lsn }))
                    .collect(),
            }),
        };
        let data =
            Data::Present { system_id: SYSTEM_ID, marker: *marker, starts_read_only: *starts_read_only };
        Local { data, server, ..Local::default() }
    }

    fn carry_out(
        &mut self,
        action: &Action,
        source: Option<&Source>,
        is_full: bool,
    ) -> Result<(), &'static str> {
        match (action, &mut self.process, &mut self.disk) {
            (Action::Stop | Action::Kill, process, _) => (*process, self.waiting) = (Process::Stopped, None),
            _ if is_full => return Err("no space left on device"),
            (Action::Start, process, Some(disk)) => {
                (*process, disk.starts_read_only) = (Process::Standby { is_streaming: false }, true);
            }
            (Action::Mark(marker), process, Some(disk)) => {
                let waits_for_copy =
                    matches!(process, Process::Primary { .. }) && !disk.awaited.nodes().is_empty();
                disk.marker = Some(*marker);
                disk.starts_read_only = !(self.is_direct && waits_for_copy);
            }
            (Action::Promote(marker), process @ Process::Standby { .. }, Some(disk)) => {
                // Each epoch has at most one promotion.
                let timeline = u32::try_from(marker.epoch).unwrap_or(u32::MAX);
                disk.log.add(Position { timeline, lsn: disk.log.end().lsn + 1 });
                (disk.marker, disk.awaited, disk.starts_read_only) = (Some(*marker), Awaited::NOBODY, false);
                *process = primary(false);
            }
            (Action::Checkpoint, Process::Primary { is_checkpointed, .. }, _) => *is_checkpointed = true,
            (Action::SetSlots { add, keep }, Process::Primary { slots, .. }, _) => {
                *slots = &(&*slots | add) & keep
            }
            (Action::Await(awaited) | Action::Relax(awaited), Process::Primary { .. }, Some(disk)) => {
                disk.awaited = awaited.clone();
                disk.starts_read_only |= self.is_direct && *awaited == Awaited::NOBODY;
            }
            (Action::Rewind | Action::Copy { .. }, process, disk) => {
                *process = Process::Stopped;
                let copy =
                    Disk { starts_read_only: true, ..source.ok_or("the primary is gone")?.disk.clone() };
                if let Some(old) = disk.replace(copy)
                    && *action == (Action::Copy { keeps_old: true })
                {
                    self.set_aside.push(old.log);
                }
            }
            _ => return Err("the database is in another state"),
        }
        Ok(())
    }
}

impl Source {
    /// Whether the relays lead a server here that knows this record.
    pub(crate) fn admits(&self, node: NodeId, record: Option<&Record>) -> bool {
        record.is_some_and(|record| (record.primary, record.epoch) == (self.node, self.epoch))
            && self.copies.contains(&node)
    }
}

const fn primary(is_checkpointed: bool) -> Process {
    Process::Primary { is_checkpointed, slots: BTreeSet::new(), senders: BTreeMap::new() }
}

const fn takes_ms(action: &Action, copy_ms: u64) -> u64 {
    match action {
        Action::Copy { .. } => copy_ms,
        Action::Rewind => 10_000,
        Action::Start => 1_000,
        Action::Promote(_) | Action::Checkpoint | Action::Stop => 200,
        Action::Kill
        | Action::Configure
        | Action::Mark(_)
        | Action::SetSlots { .. }
        | Action::Await(_)
        | Action::Relax(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commits_after_a_fork_are_missing() {
        let acknowledged = Log([(1, 10), (5, 14)].into());
        assert_eq!(acknowledged.missing_in(&Log([(1, 10), (5, 20)].into())), 0);
        assert_eq!(acknowledged.missing_in(&Log([(1, 10), (5, 13), (9, 30)].into())), 1);
        assert_eq!(acknowledged.missing_in(&Log([(1, 8), (6, 30)].into())), 6);
    }
}
