//! One backup on this server: its runs, and the reports about them.
//!
//! **Invariant.** Old snapshots expire right after the newest has passed all checks. Otherwise they are only thinned. No step fills the disk,
//! which a database may share, and none runs for ever.

mod archive;
mod dump;
mod others;
mod room;
mod set_aside;

use std::time::{Duration, Instant};

use stead_proto::features::backup::spec::BackupSpec;
use stead_proto::features::backup::{
    Archive, BackupSeen, BackupStep, Ledger, Obstacle, Run, SetAside, Snapshot, expendable, expired_archives,
    has_shrunk, spare_archives, time_allowed_ms,
};
use stead_proto::id::{Name, NodeId};
use stead_proto::mesh::Observation;
use tokio::sync::watch;
use tokio::time::sleep;

use super::error::Error;
use super::program::Program;
use super::repository::Repository;
use super::transfer::Dump;
use super::{Shared, scratch};
use crate::base::clock;
use crate::features::Context;
use crate::log_events;

const TICK: Duration = Duration::from_millis(250);
/// How often a server that is due for a proof by this one is looked for.
const OTHERS_EVERY: Duration = Duration::from_secs(2);
/// On a disk that stays nearly full, snapshots are looked at so often.
const MAKE_ROOM_EVERY: Duration = Duration::from_secs(120);
const LEDGER: &str = "ledger.json";
const SCRATCH: &str = "scratch";

pub(super) struct Job {
    context: Context,
    shared: Shared,
    name: Name,
    spec: BackupSpec,
    repository: Repository,
    /// What the reports are made of. The ledger changes only between runs.
    book: watch::Sender<Book>,
}

#[derive(Default)]
struct Book {
    ledger: Ledger,
    snapshots: Vec<Snapshot>,
    archive: Archive,
    set_aside: Vec<SetAside>,
    restorable_unix_ms: Option<[u64; 2]>,
    step: BackupStep,
    step_bytes: u64,
}

impl Job {
    pub(super) fn new(context: Context, shared: Shared, name: Name, spec: BackupSpec) -> Self {
        Self {
            repository: Repository::of(&context.state().site, &name, &spec),
            context,
            shared,
            name,
            spec,
            book: watch::Sender::default(),
        }
    }

    /// Runs until it is cancelled.
    pub(super) async fn run(self) {
        let stored = crate::base::disk::read_json(&self.repository.directory.join(LEDGER));
        // Without a ledger, the next run begins at once and checks everything.
        let mut ledger: Ledger = stored.unwrap_or_default();
        if ledger.since_unix_ms == 0 {
            ledger.since_unix_ms = clock::unix_ms();
        }
        // An agent that has ended in the middle of a proof leaves it behind. The first run reports a failure.
        if self.repository.make_directories().is_ok() {
            let _ = scratch::remove(&self.repository.directory.join(SCRATCH)).await;
        }
        // Without snapshots to list, the first run says why.
        if self.watched(BackupStep::Idle, self.list(&mut ledger)).await.is_err() {
            ledger.run_unix_ms = 0;
        }
        ledger.retry(&self.spec);
        self.book.send_modify(|book| book.ledger = ledger.clone());
        tokio::join!(self.report(), self.work(ledger));
    }

    async fn report(&self) {
        let mut reported = None;
        loop {
            let seen = {
                let Book { ledger, snapshots, restorable_unix_ms, step, step_bytes, .. } =
                    &*self.book.borrow();
                let idle = ledger.seen(&self.name, &self.spec, snapshots, clock::unix_ms());
                BackupSeen {
                    step: *step,
                    step_bytes: *step_bytes,
                    restorable_unix_ms: *restorable_unix_ms,
                    ..idle
                }
            };
            if reported.replace(seen.clone()) != reported {
                // An error means that the core has ended.
                self.context
                    .publish(Observation::Backup { name: self.name.clone(), seen: seen.into() })
                    .await;
            }
            sleep(TICK).await;
        }
    }

    async fn work(&self, mut ledger: Ledger) {
        let mut looked = Instant::now();
        let mut made_room_at = None::<Instant>;
        loop {
            sleep(TICK).await;
            let _turn = self.shared.turn.lock().await;
            let (state, now) = (self.context.state(), clock::unix_ms());
            let request = state.backups.get(&self.name).copied().unwrap_or_default();
            let wanted_unix_ms = *self.shared.wanted_unix_ms.borrow();
            if ledger.run_unix_ms < wanted_unix_ms && wanted_unix_ms <= now {
                ledger.run_unix_ms = 0;
            }
            let may_make_room = made_room_at.is_none_or(|at| at.elapsed() >= MAKE_ROOM_EVERY);
            let due = ledger
                .due(&self.spec, request, now)
                .filter(|_| !state.backup_sources(&self.name, self.context.me).is_empty());
            if let Some(run) = due {
                (ledger.run_unix_ms, ledger.answered) = (now, request.index);
                Box::pin(self.carry_out(run, &mut ledger)).await;
                self.repository.end_run();
            } else if may_make_room && self.is_disk_tight() && !self.book.borrow().snapshots.is_empty() {
                if let Err(error) = Box::pin(self.make_room(&mut ledger)).await {
                    self.failure("thin out", &error);
                }
                made_room_at = Some(Instant::now());
            } else if looked.elapsed() < OTHERS_EVERY {
                continue;
            } else {
                looked = Instant::now();
                if !Box::pin(self.prove_for_others(&mut ledger)).await {
                    self.book.send_modify(|book| (book.step, book.step_bytes) = (BackupStep::Idle, 0));
                    continue;
                }
            }
            let (path, json) =
                (self.repository.directory.join(LEDGER), serde_json::to_vec(&ledger).unwrap_or_default());
            if self.repository.make_directories().is_ok() {
                // A ledger that is lost or torn costs one run.
                let _ = tokio::fs::write(path, json).await;
            }
            self.book.send_modify(|book| {
                (book.ledger, book.step, book.step_bytes) = (ledger.clone(), BackupStep::Idle, 0)
            });
        }
    }

    async fn carry_out(&self, run: Run, ledger: &mut Ledger) {
        let (backup, begun) = (&self.name, Instant::now());
        if let Err(error) = self.watched(BackupStep::Checking, self.repository.begin_run()).await {
            ledger.dumped(Err(self.failure("make", &error)));
            return;
        }
        let archived = self.extend_archive(run, ledger).await.map_err(|error| self.failure("make", &error));
        let dumped = self.dump(ledger).await.map_err(|error| self.failure("make", &error));
        ledger.dumped(dumped.as_ref().map(drop).map_err(String::clone).and(archived));
        let Ok(snapshot) = dumped else { return };
        let (Snapshot { id, bytes, from, .. }, took_ms) = (&snapshot, begun.elapsed().as_millis());
        tracing::info!(event = %log_events::BACKUP_MADE, %backup, %id, bytes, %from, took_ms, "made a backup");
        Box::pin(self.keep_set_aside(ledger)).await;
        (ledger.copy_failure, ledger.locations) = (None, self.spec.locations.clone());
        let below = format!("{backup}/{}", self.own_name());
        let mut ids = self.recent_pieces();
        ids.extend(self.set_aside_ids());
        ids.push(snapshot.id.clone());
        for location in &self.spec.locations {
            if let Err(error) =
                self.watched(BackupStep::Copying, self.repository.copy(&ids, location, &below)).await
            {
                ledger.copy_failure = Some(format!("{location}: {}", self.failure("copy", &error)));
            }
        }
        if run.checks {
            ledger.others.retain(|proof| proof.failure.is_none());
            ledger.check_failure =
                self.check(&snapshot, ledger).await.err().map(|error| self.failure("prove", &error));
        }
    }

    async fn tidy(&self, ledger: &mut Ledger) -> Result<(), Error> {
        self.repository.prepare().await?;
        self.repository.tidy(&self.list(ledger).await?).await
    }

    /// Removes what the obstacle allows, with little room.
    async fn thin(&self, obstacle: Obstacle, ledger: &mut Ledger) -> Result<(), Error> {
        self.repository.prepare().await?;
        let mut ids = self.expired(ledger).await?;
        let (keep, proven, now) = (self.spec.keep, ledger.proven_unix_ms, clock::unix_ms());
        ids.extend(
            expendable(&self.book.borrow().snapshots, keep, proven, obstacle, now)
                .iter()
                .map(|snapshot| snapshot.id.clone()),
        );
        if obstacle == Obstacle::DiskFull {
            let Book { snapshots, set_aside, .. } = &*self.book.borrow();
            ids.extend(spare_archives(set_aside, snapshots).into_iter().map(|snapshot| snapshot.id.clone()));
            ids.sort_unstable();
            ids.dedup();
        }
        if !ids.is_empty() || obstacle == Obstacle::DiskFull {
            self.repository.tidy(&ids).await?;
        }
        self.list(ledger).await.map(drop)
    }

    /// The IDs of the partial snapshots, and of the bases, logs and files set aside that are no longer wanted.
    async fn expired(&self, ledger: &mut Ledger) -> Result<Vec<String>, Error> {
        let mut ids = self.list(ledger).await?;
        let Book { snapshots, archive, set_aside, .. } = &*self.book.borrow();
        ids.extend(archive.expired(&self.spec, clock::unix_ms()).map(|piece| piece.id.clone()));
        ids.extend(expired_archives(set_aside, snapshots).into_iter().map(|snapshot| snapshot.id.clone()));
        Ok(ids)
    }

    async fn check(&self, snapshot: &Snapshot, ledger: &mut Ledger) -> Result<(), Error> {
        self.watched(BackupStep::Checking, self.repository.check()).await?;
        if self.spec.proof.on.iter().any(|name| name.as_str() == self.own_name()) {
            if let Err(error) = self.prove(snapshot).await {
                // The cause of the failure matters more than whether this works.
                let _ = self.watched(BackupStep::Pruning, self.thin(Obstacle::ProofFails, ledger)).await;
                return Err(error);
            }
            ledger.proven_unix_ms = Some(snapshot.unix_ms);
        }
        if has_shrunk(&self.book.borrow().snapshots, clock::unix_ms()) {
            self.watched(BackupStep::Pruning, self.thin(Obstacle::Shrunk, ledger)).await?;
        } else {
            self.watched(BackupStep::Pruning, async {
                self.repository.expire(&self.expired(ledger).await?).await?;
                self.list(ledger).await
            })
            .await?;
        }
        ledger.checked_unix_ms = ledger.run_unix_ms;
        Ok(())
    }

    async fn prove(&self, snapshot: &Snapshot) -> Result<(), Error> {
        let (backup, begun) = (&self.name, Instant::now());
        let restored = self
            .watched(
                BackupStep::Restoring,
                self.with_room(async { self.load(Dump::of(self.repository.read(snapshot)?)).await }),
            )
            .await;
        restored.and(scratch::remove(&self.repository.directory.join(SCRATCH)).await)?;
        self.prove_archive().await?;
        let (id, took_ms) = (&snapshot.id, begun.elapsed().as_millis());
        tracing::info!(event = %log_events::BACKUP_PROVEN, %backup, %id, took_ms, "restored a backup as a proof");
        Ok(())
    }

    async fn load(&self, mut dump: Dump) -> Result<(), Error> {
        let (state, directory) = (self.context.state(), self.repository.directory.join(SCRATCH));
        // An agent that has ended in the middle of a proof leaves it behind.
        scratch::remove(&directory).await?;
        let mut server = scratch::start(&directory, &state.site, &self.spec.of, &self.spec.proof)?;
        self.pour(&mut dump, &mut server).await?;
        scratch::judge(&server.first_line().await?, &state.site, &self.spec.of, &self.spec.proof)
    }

    /// Publishes the complete snapshots, and returns the IDs of the partial ones.
    async fn list(&self, ledger: &mut Ledger) -> Result<Vec<String>, Error> {
        let listing = self.repository.list().await?;
        ledger.foreign = listing.foreign;
        self.shared.catalog.send_modify(|all| drop(all.insert(self.name.clone(), listing.complete.clone())));
        self.book.send_modify(|book| {
            book.restorable_unix_ms = listing.archive.restorable();
            book.snapshots = listing.complete;
            book.archive = listing.archive;
            book.set_aside = listing.set_aside;
        });
        Ok(listing.partial)
    }

    /// Reports a step, and cancels it when its time is up. A dump earns its time by the bytes that arrive.
    async fn watched<T>(
        &self,
        step: BackupStep,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        self.book.send_modify(|book| (book.step, book.step_bytes) = (step, 0));
        let begun = Instant::now();
        unless(work, || {
            let book = self.book.borrow();
            let largest = book.snapshots.iter().map(|snapshot| snapshot.bytes).max().unwrap_or_default();
            let largest = largest.max(book.archive.for_proof().iter().map(|piece| piece.bytes).sum());
            let bytes = if step == BackupStep::Dumping { book.step_bytes } else { largest };
            (begun.elapsed() > Duration::from_millis(time_allowed_ms(bytes)))
                .then_some(Error::TooSlow(step.as_str()))
        })
        .await
    }

    async fn with_room<T>(&self, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let directory = &self.repository.directory;
        let opened = std::fs::File::open(directory).map_err(Error::at(directory))?;
        unless(work, || {
            crate::base::disk::ensure_room(&opened, 0).err().map(|_| Error::DiskFull(directory.clone()))
        })
        .await
    }

    /// Runs the step that stores something from `source`, and removes what a failure leaves of that.
    async fn receive<T>(
        &self,
        source: NodeId,
        store: impl Future<Output = Result<T, Error>>,
        ledger: &mut Ledger,
    ) -> Result<T, Error> {
        let storing = Box::pin(self.shared.source.while_reporting(source, store));
        let stored = self.watched(BackupStep::Dumping, self.with_room(storing)).await;
        if stored.is_err() && self.book.borrow().step_bytes > 0 {
            // The cause of the failure matters more than whether this works.
            let _ = self.watched(BackupStep::Pruning, self.tidy(ledger)).await;
        }
        stored
    }

    /// Writes the rest of a dump into a program.
    async fn pour(&self, dump: &mut Dump, program: &mut Program) -> Result<(), Error> {
        while let Some(chunk) = dump.read().await? {
            program.write(&chunk).await?;
            self.count(&chunk);
        }
        Ok(())
    }

    fn count(&self, chunk: &[u8]) {
        self.book.send_modify(|book| book.step_bytes += u64::try_from(chunk.len()).unwrap_or_default());
    }

    /// Logs a failure, and returns its text.
    fn failure(&self, verb: &str, error: &Error) -> String {
        tracing::warn!(event = %log_events::BACKUP_FAILED, backup = %self.name, %error, "cannot {verb} a backup");
        stead_proto::roster::bounded_text(&error.to_string())
    }

    fn own_name(&self) -> String {
        self.context.state().name_of(self.context.me)
    }
}

/// Runs `work` until `objection` has one.
pub(super) async fn unless<T>(
    work: impl Future<Output = Result<T, Error>>,
    objection: impl Fn() -> Option<Error>,
) -> Result<T, Error> {
    let mut work = Box::pin(work);
    loop {
        if let Some(error) = objection() {
            return Err(error);
        }
        if let Ok(result) = tokio::time::timeout(TICK, &mut work).await {
            return result;
        }
    }
}
