//! One run of the database simulation: servers, log, faults and checks.
#![allow(clippy::indexing_slicing, reason = "servers and versions are indexed by numbers that exist")]

use std::collections::{BTreeMap, BTreeSet};

use stead_proto::features::database::relay::{Access, Client};
use stead_proto::features::database::spec::{Alone, Engine};
use stead_proto::features::database::{
    Action, Awaited, Confirmed, DatabaseSeen, Facts, Keeper, Position, Record, Request, Takeover,
};
use stead_proto::id::NodeId;
use stead_proto::rules::Rules;
use stead_proto::time::{Instant, Span};

use super::postgres::{Disk, GARBAGE, Postgres, Primary, Process, SYSTEM_ID};
use super::{Defect, Totals};
use crate::rng::Rng;

const TICK: Span = Span::from_ms(100);
const PATIENCE: Span = Span::from_ms(1_000);
const SHUTDOWN_MAX: Span = Span::from_ms(8_000);
const FAULTY_TICKS: u64 = 1_500;
/// Longer than the keepers' pauses after that many faults.
const CALM_TICKS_MAX: u64 = 12_000;
const REQUESTS_KEPT: usize = 24;
/// In waiting commits.
const TIMES_OUT_AFTER: usize = 8;

pub(super) struct World<'t> {
    rng: Rng,
    rules: Rules,
    defect: Option<Defect>,
    totals: &'t mut Totals,
    now: Instant,
    is_faulty: bool,
    engine: Engine,
    alone: Alone,
    /// Whether the application needs no relay, and so writes wherever it can.
    is_direct: bool,
    hosts: Vec<Host>,
    /// Every version of the record.
    log: Vec<Record>,
    /// Signed requests, each with its author and the author's position.
    requests: Vec<(NodeId, Request, Position)>,
    cuts: BTreeSet<(usize, usize)>,
    holder: NodeId,
    numbers: u64,
    /// The commits that a client was told of, or has read.
    promised: BTreeSet<u64>,
    /// The latest epoch in which a primary has opened, and the commits that it had then.
    newest: (u64, BTreeSet<u64>),
    /// After that, the database may need an operator.
    was_restored: bool,
}

struct Host {
    id: NodeId,
    postgres: Postgres,
    /// `None` while the agent is down.
    keeper: Option<Keeper>,
    /// It outlives the agent.
    confirmed: Confirmed,
    /// The version of the record that the agent has.
    view: usize,
    seen: DatabaseSeen,
    /// What the relay was told: the access, for which epoch and which start of PostgreSQL.
    open: (Access, u64, u64),
    image: Option<Disk>,
    /// Restored, and cut off from the log while it counts as synchronous. The rules cannot know what such a copy
    /// lacks once it is past the floor.
    is_held_back: bool,
    /// During an orderly shutdown: when it goes on at the latest.
    reboots_at: Option<Instant>,
}

impl<'t> World<'t> {
    pub(super) fn new(mut rng: Rng, engine: Engine, rules: Rules, totals: &'t mut Totals) -> Self {
        let host = |id| Host {
            id: NodeId(id),
            postgres: Postgres::default(),
            keeper: None,
            confirmed: Confirmed::default(),
            view: 0,
            seen: DatabaseSeen::default(),
            open: Default::default(),
            image: None,
            is_held_back: false,
            reboots_at: None,
        };
        let mut hosts: Vec<Host> =
            (0..rng.between(2, if engine == Engine::MariaDb { 2 } else { 3 })).map(host).collect();
        let (wal, awaited) = (vec![(1, 0)], Some(Awaited::NOBODY));
        hosts[0].postgres.disk = Some(Disk {
            wal,
            marker: None,
            starts_read_only: false,
            is_guarded: false,
            awaited,
            is_damaged: false,
            unapplied: 0,
        });
        hosts[0].postgres.start();
        Self {
            alone: if rng.chance(200_000) { Alone::Wait } else { Alone::Write },
            rng,
            engine,
            rules,
            defect: None,
            is_direct: false,
            totals,
            now: Instant::ZERO,
            is_faulty: false,
            hosts,
            log: vec![Record::begin(1, NodeId(0), SYSTEM_ID)],
            requests: Vec::new(),
            cuts: BTreeSet::new(),
            holder: NodeId(0),
            numbers: 0,
            promised: BTreeSet::new(),
            newest: Default::default(),
            was_restored: false,
        }
    }

    pub(super) fn without_relay(self) -> Self {
        Self { is_direct: true, alone: Alone::Write, ..self }
    }

    pub(super) fn run(mut self, defect: Option<Defect>) -> Result<(), String> {
        self.calm_down()?;
        (self.is_faulty, self.defect) = (true, defect);
        let fault_ppm = self.rng.pick(&[10_000, 30_000, 100_000]);
        for _ in 0..FAULTY_TICKS {
            if self.rng.chance(fault_ppm) {
                self.inject_fault();
            }
            self.tick()?;
        }
        self.is_faulty = false;
        self.cuts.clear();
        self.calm_down()
    }

    /// Runs without faults until the database is open and has all copies.
    fn calm_down(&mut self) -> Result<(), String> {
        for tick in 0..CALM_TICKS_MAX {
            self.tick()?;
            let record = self.record();
            let is_open = self
                .hosts
                .iter()
                .any(|host| host.id == record.primary && host.access(record.epoch).applications);
            if is_open && record.synced.len() + 1 == self.hosts.len() {
                return self.hosts.iter().try_for_each(Host::check_intact);
            }
            if self.was_restored && tick > CALM_TICKS_MAX / 20 {
                return Ok(());
            }
        }
        Err(format!(
            "no recovery: {:?} {:?}",
            self.record(),
            Vec::from_iter(self.hosts.iter().map(|host| &host.seen))
        ))
    }

    fn tick(&mut self) -> Result<(), String> {
        self.now = self.now.after(TICK);
        for _ in 0..4 * self.hosts.len() {
            let at = self.rng.place(self.hosts.len());
            match self.rng.below(5) {
                0 | 1 => self.step_agent(at)?,
                2 => self.replicate(at),
                3 => self.serve(at)?,
                _ => self.commit_a_request(),
            }
            if self.restarts_writable() {
                self.hosts[at].check_image()?;
            }
        }
        Ok(())
    }

    fn inject_fault(&mut self) {
        let (at, other) = (self.rng.place(self.hosts.len()), self.rng.place(self.hosts.len()));
        let host = &mut self.hosts[at];
        match self.rng.below(20) {
            0..=1 => host.postgres.process = Process::Stopped,
            2..=4 => host.keeper = None,
            5..=7 => {
                (host.keeper, host.open) = (None, Default::default());
                if let (Process::Primary(_), Some(disk)) = (&host.postgres.process, &mut host.postgres.disk) {
                    disk.starts_read_only &= self.defect != Some(Defect::StartsWritable);
                }
                host.postgres.start();
            }
            8..=10 => drop(self.cuts.insert((at.min(other), at.max(other)))),
            11..=14 => self.cuts.clear(),
            15 => {
                host.keeper.iter_mut().for_each(Keeper::begin_shutdown);
                host.reboots_at = Some(self.now.after(SHUTDOWN_MAX));
                self.cuts.clear();
            }
            16 => self.holder = host.id,
            17..=18 => host.image = host.image.take().or(host.postgres.disk.clone()),
            _ => self.restore_image(at),
        }
    }

    /// Once in a run, and only to an image from before the floor. The limits in `docs/databases.md` name what is left out.
    fn restore_image(&mut self, at: usize) {
        let (record, host) = (self.record(), &self.hosts[at]);
        // It has acknowledged commits that no other server has, and the old primary returns without them.
        let is_given_back = self.is_direct
            && self.engine == Engine::MariaDb
            && record.primary == host.id
            && record.previous.is_some();
        // One that starts writable and waits for a copy could be filled past the floor by commits that hang.
        let restarts_writable = self.restarts_writable();
        let is_covered = |image: &Disk| {
            let hangs =
                restarts_writable && image.starts_writable() && image.awaited != Some(Awaited::NOBODY);
            image.position() < record.floor && !hangs
        };
        if self.was_restored || is_given_back || !host.image.as_ref().is_some_and(is_covered) {
            return;
        }
        self.was_restored = true;
        let host = &mut self.hosts[at];
        (host.postgres.disk, host.keeper, host.is_held_back) = (host.image.take(), None, true);
        host.postgres.start();
    }

    fn step_agent(&mut self, at: usize) -> Result<(), String> {
        let (is_slow, newest) = (self.is_faulty && self.rng.chance(700_000), self.log.len() - 1);
        let servers: BTreeSet<NodeId> = self.hosts.iter().map(|host| host.id).collect();
        let heard = self
            .hosts
            .iter()
            .enumerate()
            .filter(|(other, host)| host.keeper.is_some() && self.reaches(at, *other));
        let peers: BTreeMap<NodeId, DatabaseSeen> =
            heard.map(|(_, host)| (host.id, host.seen.clone())).collect();
        let is_cut_off =
            self.cuts.iter().any(|(one, other)| *one == at || *other == at) && self.rng.chance(900_000);
        let host = &mut self.hosts[at];
        if host
            .reboots_at
            .take_if(|at| self.now >= *at || !self.log[host.view].waits_for(host.id, self.engine))
            .is_some()
        {
            (host.keeper, host.open) = (None, Default::default());
            host.postgres.start();
        }
        let Some(keeper) = &mut host.keeper else {
            if !is_slow {
                host.keeper = Some(Keeper::new(self.rng.bits(), host.confirmed, self.rules));
                host.view = host.view.saturating_sub(self.rng.place(4));
            }
            return Ok(());
        };
        if !is_slow && !is_cut_off {
            host.view = newest.min(host.view + 1);
        }
        let record = &self.log[host.view];
        let step = keeper.step(&Facts {
            me: host.id,
            now: self.now,
            engine: self.engine,
            quarantined: &BTreeSet::new(),
            alone: self.alone,
            patience: PATIENCE,
            record: Some(record),
            servers: &servers,
            in_service: &servers,
            first: None,
            voters: 3,
            holder: Some(self.holder),
            is_direct: self.is_direct,
            peers: &peers,
            local: &host.postgres.observe(self.engine),
        });
        host.confirmed = keeper.confirmed();
        let (was_open, is_open) = (host.access(record.epoch).applications, step.access.applications);
        (host.open, host.seen) = ((step.access, record.epoch, host.postgres.starts), step.seen);
        if let Some(request) = host.seen.request.clone() {
            self.requests.retain(|(by, known, _)| (*by, known) != (host.id, &request));
            self.requests.push((host.id, request, host.seen.position.unwrap_or_default()));
            self.requests.drain(..self.requests.len().saturating_sub(REQUESTS_KEPT));
        }
        if is_open && !was_open {
            self.check_complete(at)?;
        }
        if let Some(action) = step.action {
            let is_interrupted =
                self.is_faulty && self.rng.chance(if action == Action::Rewind { 200_000 } else { 30_000 });
            let result = self.carry_out(at, &action, is_interrupted).filter(|()| !is_interrupted);
            let host = &mut self.hosts[at];
            host.keeper.take_if(|_| is_interrupted && self.rng.chance(500_000));
            host.keeper
                .iter_mut()
                .for_each(|keeper| keeper.finished(self.now, &action, result.ok_or_else(String::new)));
            // Without the relay, a primary is open as soon as it is writable.
            if self.is_direct && matches!(action, Action::Promote(_)) && result.is_some() {
                self.check_complete(at)?;
            }
        }
        Ok(())
    }

    /// An interrupted action does its first half.
    fn carry_out(&mut self, at: usize, action: &Action, is_interrupted: bool) -> Option<()> {
        let source = self.source_of(at).map(|source| self.hosts[source].postgres.clone());
        let (id, restarts_writable) = (self.hosts[at].id, self.restarts_writable());
        let postgres = &mut self.hosts[at].postgres;
        match (action, &mut postgres.process, &mut postgres.disk) {
            (Action::Start, _, Some(disk)) => {
                (disk.starts_read_only, disk.is_guarded) = (true, false);
                postgres.start();
            }
            (Action::Stop | Action::Kill, process, _) => *process = Process::Stopped,
            (Action::Mark(marker), _, Some(disk)) => {
                (disk.marker, disk.is_guarded) = (Some(*marker), false);
                let waits = disk.awaited.as_ref().is_some_and(|awaited| !awaited.nodes().is_empty());
                disk.starts_read_only = !(restarts_writable && marker.primary == id && waits);
            }
            (Action::Promote(marker), process @ Process::Standby { .. }, Some(disk)) => {
                (disk.marker, disk.awaited, disk.unapplied) = (Some(*marker), Some(Awaited::NOBODY), 0);
                disk.is_guarded = self.defect != Some(Defect::PromotesUnguarded);
                if !is_interrupted {
                    self.numbers += 1;
                    disk.wal.push((disk.position().timeline + 1, self.numbers));
                    (disk.starts_read_only, *process) = (false, Process::Primary(Primary::default()));
                    self.totals.promotions += 1;
                }
            }
            (Action::Checkpoint, Process::Primary(primary), _) => primary.is_checkpointed |= !is_interrupted,
            (Action::SetSlots { add, .. }, Process::Primary(primary), _) => primary.slots.extend(add),
            (Action::Await(awaited), Process::Primary(primary), Some(disk)) => {
                disk.awaited = (!is_interrupted || self.rng.chance(500_000)).then(|| awaited.clone());
                primary.waits |= !is_interrupted;
                // MariaDB's proof is a commit that the copy confirms.
                let lsn = disk.position().lsn;
                let has_all =
                    |node: &NodeId| primary.senders.get(node).is_some_and(|confirmed| *confirmed >= lsn);
                (self.engine == Engine::Postgres || awaited.nodes().iter().all(has_all)).then_some(())?;
            }
            (Action::Relax(awaited), Process::Primary(primary), Some(disk)) => {
                disk.awaited = Some(awaited.clone());
                primary.waits &= *awaited != Awaited::NOBODY;
                if restarts_writable && *awaited == Awaited::NOBODY {
                    disk.starts_read_only = true;
                    disk.is_guarded = false;
                }
            }
            (Action::Rewind, process, Some(disk)) => {
                let Postgres { disk: Some(from), process: Process::Primary(primary), .. } = source? else {
                    return None;
                };
                let shared = disk.shared_with(&from);
                (*process, *disk) =
                    (Process::Stopped, Disk { starts_read_only: true, is_damaged: is_interrupted, ..from });
                if is_interrupted || !primary.is_checkpointed {
                    disk.wal[shared.saturating_sub(1)].1 = GARBAGE;
                }
                self.totals.rewinds += 1;
            }
            (Action::Copy { .. }, process, disk) => {
                let mut from = source?.disk?;
                if is_interrupted {
                    from.wal.last_mut().filter(|_| self.defect == Some(Defect::CopiesInPlace))?.1 = GARBAGE;
                }
                (*process, *disk) = (Process::Stopped, Some(Disk { starts_read_only: true, ..from }));
                self.totals.copies += 1;
            }
            _ => return None,
        }
        Some(())
    }

    /// The primary to which the relays lead a copy.
    fn source_of(&self, at: usize) -> Option<usize> {
        let (host, record) = (&self.hosts[at], &self.log[self.hosts[at].view]);
        let source = self.hosts.iter().position(|other| other.id == record.primary)?;
        let is_admitted = self.hosts[source].access(record.epoch).copies.contains(&host.id);
        (is_admitted && self.reaches(at, source) && !host.is_held_back).then_some(source)
    }

    /// MariaDB's promotion stops the receiver first, and a keeper does not start it again by an outdated record.
    fn has_stopped_receiving(&self, at: usize) -> bool {
        let host = &self.hosts[at];
        let marker = host.postgres.disk.as_ref().and_then(|disk| disk.marker);
        self.engine == Engine::MariaDb
            && marker
                .is_some_and(|marker| marker.primary == host.id && marker.epoch > self.log[host.view].epoch)
    }

    fn replicate(&mut self, at: usize) {
        let id = self.hosts[at].id;
        let source = self.source_of(at).filter(|_| !self.has_stopped_receiving(at));
        let from = source.and_then(|source| self.hosts[source].postgres.disk.as_ref());
        let own = self.hosts[at]
            .postgres
            .disk
            .as_ref()
            .filter(|_| matches!(self.hosts[at].postgres.process, Process::Standby { .. }));
        let batch = if self.is_faulty { self.rng.place(4) } else { 50 };
        let next: Option<Vec<(u32, u64)>> = own
            .zip(from)
            .filter(|(own, from)| own.shared_with(from) == own.wal.len())
            .map(|(own, from)| from.wal.iter().skip(own.wal.len()).take(batch).copied().collect());
        let length = from.filter(|_| next.is_some()).map(|from| from.wal.len());
        let is_applying = self.engine == Engine::Postgres || !self.is_faulty || self.rng.chance(300_000);
        let postgres = &mut self.hosts[at].postgres;
        postgres.target = postgres.target.or(length);
        if let Process::Standby { is_streaming } = &mut postgres.process {
            *is_streaming = next.is_some();
        }
        let confirmed = postgres.disk.as_mut().zip(next).map(|(disk, next)| {
            disk.unapplied = if is_applying { 0 } else { disk.unapplied + next.len() };
            disk.wal.extend(next);
            disk.position().lsn
        });
        for (other, host) in self.hosts.iter_mut().enumerate() {
            if let Process::Primary(primary) = &mut host.postgres.process {
                primary.senders.remove(&id);
                primary.senders.extend(confirmed.filter(|_| source == Some(other)).map(|lsn| (id, lsn)));
            }
        }
    }

    /// Clients write and read wherever a relay lets them, or without one wherever the database does.
    fn serve(&mut self, at: usize) -> Result<(), String> {
        let (restarts_writable, mut counts_reads) = (self.restarts_writable(), true);
        let host = &mut self.hosts[at];
        // Without the relay, it does not matter which record the agent has.
        let marker = host.postgres.disk.as_ref().and_then(|disk| disk.marker).filter(|_| self.is_direct);
        let epoch = marker.map_or(host.open.1, |marker| marker.epoch);
        if let (Process::Primary(primary), Some(disk)) = (&mut host.postgres.process, &host.postgres.disk) {
            primary.waits |= disk.awaited != Some(Awaited::NOBODY) && self.rng.chance(50_000);
            if restarts_writable && primary.is_restarted {
                // It has read its setting before its first session.
                primary.waits |= disk.awaited != Some(Awaited::NOBODY);
                counts_reads = false;
            }
            primary.waits &=
                self.defect != Some(Defect::WaitTimesOut) || primary.pending.len() < TIMES_OUT_AFTER;
        }
        let is_writable = matches!(host.postgres.process, Process::Primary(_));
        let is_open =
            host.access(epoch).keeps(Client::Application, host.id) || (self.is_direct && is_writable);
        if is_open && self.rng.chance(if self.is_faulty { 600_000 } else { 50_000 }) {
            self.numbers += 1;
            host.postgres.write(self.numbers);
        }
        let acknowledged = host.postgres.acknowledge();
        if !is_open {
            return Ok(());
        }
        self.totals.acknowledged += u64::try_from(acknowledged.len()).expect("a length fits");
        let (newest, has) = &self.newest;
        for number in acknowledged.into_iter().chain(host.postgres.read().filter(|_| counts_reads)) {
            if epoch < *newest && !has.contains(&number) {
                return Err(format!(
                    "two primaries: epoch {epoch} promised commit {number}, which epoch {newest} lacks"
                ));
            }
            self.promised.insert(number);
        }
        Ok(())
    }

    fn commit_a_request(&mut self) {
        if self.requests.is_empty() || (self.is_faulty && self.rng.chance(500_000)) {
            return;
        }
        let recent = self.rng.pick(&[3, 3, REQUESTS_KEPT]).min(self.requests.len());
        let (by, request, position) = self.requests[self.requests.len() - 1 - self.rng.place(recent)].clone();
        let is_hasty = self.is_faulty && self.rng.chance(20_000);
        let record = self.record();
        let is_down =
            |host: &Host| host.id == record.primary && !matches!(host.postgres.process, Process::Primary(_));
        let primary =
            self.hosts.iter().find(|host| host.id == record.primary && host.seen.revision == record.revision);
        let confirmed = primary.map(|host| host.seen.confirmed).unwrap_or_default();
        let takeover = Takeover { is_due: is_hasty || self.hosts.iter().any(is_down), position, confirmed };
        if let Some(next) = record.after(record.revision + 1, by, &request, takeover, self.rules) {
            self.hosts.iter_mut().for_each(|host| host.is_held_back &= next.synced.contains(&host.id));
            self.requests.retain(|(_, known, _)| *known != request);
            self.log.push(next);
        }
    }

    /// The newest primary must have every promised commit when it opens.
    fn check_complete(&mut self, at: usize) -> Result<(), String> {
        let (host, (_, epoch, _)) = (&self.hosts[at], &self.hosts[at].open);
        let Some(disk) = host.postgres.disk.as_ref().filter(|_| *epoch >= self.newest.0) else {
            return Ok(());
        };
        self.newest = (*epoch, disk.wal.iter().map(|(_, number)| *number).collect());
        match self.promised.difference(&self.newest.1).next() {
            Some(lost) => Err(format!(
                "a commit is lost: {lost}, at {}, in {:?}",
                self.now.since(Instant::ZERO),
                self.record()
            )),
            None => host.check_intact(),
        }
    }

    /// See rule DB4.
    fn restarts_writable(&self) -> bool {
        self.is_direct && self.engine == Engine::Postgres
    }

    fn reaches(&self, one: usize, other: usize) -> bool {
        one != other && !self.cuts.contains(&(one.min(other), one.max(other)))
    }

    fn record(&self) -> &Record {
        self.log.last().expect("the log begins with a record")
    }
}

impl Host {
    fn access(&self, epoch: u64) -> Access {
        let (access, for_epoch, start) = &self.open;
        let holds = (*for_epoch, *start) == (epoch, self.postgres.starts)
            && !matches!(self.postgres.process, Process::Stopped);
        if holds { access.clone() } else { Access::default() }
    }

    /// An image of this moment must acknowledge nothing without an agent.
    fn check_image(&self) -> Result<(), String> {
        let is_open = |disk: &Disk| {
            disk.marker.is_some() && disk.starts_writable() && disk.awaited == Some(Awaited::NOBODY)
        };
        if self.postgres.disk.as_ref().is_some_and(is_open) {
            return Err(format!("{} would start writable, and wait for nobody", self.id));
        }
        Ok(())
    }

    fn check_intact(&self) -> Result<(), String> {
        let is_corrupt =
            self.postgres.disk.iter().flat_map(|disk| &disk.wal).any(|(_, number)| *number == GARBAGE);
        if is_corrupt { Err(format!("the data of {} is corrupt", self.id)) } else { Ok(()) }
    }
}
