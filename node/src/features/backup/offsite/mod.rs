//! The offsite backup on the one server that makes it. After each round of its other backups, it writes a *set*: their snapshots, the
//! holder's code and images, and a description of that server.
//!
//! **Invariant.** Sets expire only right after the newest has been read back whole.

mod news;
mod place;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use stead_proto::features::backup::offsite::{self, KEEP, OffsiteSpec, SET_FILE, Set, SetPart, Supply};
use stead_proto::features::backup::{
    BackupSeen, BackupStep, Ledger, Obstacle, Run, Snapshot, expendable, newest, time_allowed_ms,
};
use stead_proto::id::{Digest, Name, NodeId};
use stead_proto::limits::DAY_MS;
use stead_proto::mesh::Observation;
use stead_proto::roster::bounded_text;
use stead_proto::state::State;
use tokio::sync::watch;
use tokio::time::sleep;

use super::Shared;
use super::error::Error;
use super::job::unless;
use super::repository::{self, Repository};
use super::transfer::{Dump, Part};
use crate::base::{clock, disk, replace, secret_file};
use crate::features::Context;
use crate::log_events;
use news::{Ingredients, News, Watch};
use place::{Contents, Place};

const TICK: Duration = Duration::from_secs(2);
/// Certificates are among the code, and change without the release.
const CODE_AGE_MS_MAX: u64 = 7 * DAY_MS;
const DESCRIPTION_BYTES_MAX: usize = 8 << 20;
const LEDGER: &str = "ledger.json";
const LAST_SET: &str = "set.json";
const LAST_RELEASE: &str = "release.json";

pub(super) struct Job {
    context: Context,
    shared: Shared,
    name: Name,
    place: Place,
    book: watch::Sender<Book>,
}

/// What the reports are made of.
#[derive(Default)]
struct Book {
    ledger: Ledger,
    sets: Vec<Snapshot>,
    step: BackupStep,
    step_bytes: u64,
}

/// What the holder has last sent. It goes into each set until that server's release changes.
#[derive(Serialize, Deserialize)]
struct Release {
    fingerprint: Option<Digest>,
    site_version: u64,
    description: String,
    code: SetPart,
    images: Option<SetPart>,
}

impl Job {
    pub(super) fn new(context: Context, shared: Shared, name: Name, spec: OffsiteSpec) -> Self {
        let place = Place { spec, directory: context.data_dir.join(offsite::NAME) };
        Self { context, shared, name, place, book: watch::Sender::default() }
    }

    /// Runs until it is cancelled.
    pub(super) async fn run(self) {
        let stored: Option<Ledger> = disk::read_json(&self.place.directory.join(LEDGER));
        let locations = vec![self.place.spec.location.clone()];
        let new =
            || Ledger { since_unix_ms: clock::unix_ms(), locations: locations.clone(), ..Ledger::default() };
        let mut ledger = stored.filter(|ledger| ledger.locations == locations).unwrap_or_else(new);
        // New settings may have mended a failure.
        if ledger.failures > 0 || (ledger.run_unix_ms > 0 && self.watched(0, self.list()).await.is_err()) {
            ledger.run_unix_ms = 0;
        }
        self.book.send_modify(|book| book.ledger = ledger.clone());
        tokio::join!(self.report(), self.work(ledger));
    }

    async fn report(&self) {
        let mut reported = None;
        loop {
            let seen = {
                let Book { ledger, sets, step, step_bytes } = &*self.book.borrow();
                let idle = ledger.offsite_seen(&self.context.state().site, sets, clock::unix_ms());
                BackupSeen { step: *step, step_bytes: *step_bytes, ..idle }
            };
            if reported.replace(seen.clone()) != reported {
                self.context
                    .publish(Observation::Backup { name: self.name.clone(), seen: seen.into() })
                    .await;
            }
            sleep(TICK).await;
        }
    }

    async fn work(&self, mut ledger: Ledger) {
        let mut watch = Watch::new(Instant::now());
        let mut last: Ingredients = disk::read_json(&self.place.directory.join(LAST_SET)).unwrap_or_default();
        loop {
            sleep(TICK).await;
            let _turn = self.shared.turn.lock().await;
            if disk::is_tight(&self.place.directory) {
                self.place.give_up_cache();
            }
            let (state, now) = (self.context.state(), clock::unix_ms());
            let request = state.backups.get(&self.name).copied().unwrap_or_default();
            let dumps = self.dumps(&state);
            let present = Ingredients {
                snapshots: dumps.iter().flatten().map(|(name, it)| (name.clone(), it.id.clone())).collect(),
                fingerprint: self.fingerprint(&state).await,
                site_version: state.site_version,
            };
            let news = watch.look(&present, &last, Instant::now());
            if news == News::Release && ledger.run_unix_ms > 0 {
                self.shared.wanted_unix_ms.send_replace(now);
            }
            let supply = match news {
                News::Set => Supply::New,
                News::None | News::Release if state.site.backups.is_empty() => Supply::OnlyRelease,
                News::None | News::Release => Supply::Unchanged,
            };
            let is_requested = request.index != 0 && request.index != ledger.answered;
            let has_round_ended =
                dumps.is_ok() && (ledger.run_unix_ms == 0 || watch.has_round_ended(Instant::now()));
            let Some(run) =
                ledger.offsite_due(request, supply, now).filter(|_| has_round_ended || is_requested)
            else {
                continue;
            };
            (ledger.run_unix_ms, ledger.answered) = (now, request.index);
            Box::pin(self.carry_out(run, &state, &mut ledger)).await;
            // A file that is lost costs one run.
            if ledger.failures == 0 {
                watch.note_set();
                last = present;
                let _ = write_json(&self.place.directory.join(LAST_SET), &last);
            }
            let _ = write_json(&self.place.directory.join(LEDGER), &ledger);
            self.book.send_modify(|book| {
                (book.ledger, book.step, book.step_bytes) = (ledger.clone(), BackupStep::Idle, 0)
            });
        }
    }

    /// That of the holder's release.
    async fn fingerprint(&self, state: &State) -> Option<Digest> {
        let holder = state.release_reference()?;
        let status = self.context.status().await?;
        let report = status.fresh_reports().into_iter().find(|report| report.from == holder)?;
        Some(report.release()?.comparison.as_ref()?.fingerprint)
    }

    /// The newest snapshot of each backup.
    fn dumps(&self, state: &State) -> Result<Vec<(Name, Snapshot)>, Error> {
        let catalog = self.shared.catalog.borrow();
        let of = |name: &Name| {
            let last = catalog.get(name).and_then(|all| newest(all, clock::unix_ms()));
            let missing = || Error::Refused(format!("backup {name} has no snapshot yet"));
            Ok((name.clone(), last.ok_or_else(missing)?.clone()))
        };
        state.site.backups.keys().map(of).collect()
    }

    async fn carry_out(&self, run: Run, state: &State, ledger: &mut Ledger) {
        let (backup, begun) = (&self.name, Instant::now());
        let failure = |verb: &str, error: Error| {
            tracing::warn!(event = %log_events::BACKUP_FAILED, %backup, %error, "cannot {verb} a backup");
            bounded_text(&error.to_string())
        };
        self.set_step(BackupStep::Copying);
        ledger.dumped(self.write_set(state).await.map_err(|error| failure("make", error)));
        let last = newest(&self.book.borrow().sets, clock::unix_ms()).cloned();
        let Some(Snapshot { id, unix_ms, bytes, from }) = last.filter(|_| ledger.failures == 0) else {
            return;
        };
        tracing::info!(event = %log_events::BACKUP_MADE, %backup, %id, bytes, %from, took_ms = begun.elapsed().as_millis(), "made a backup");
        if !run.checks {
            return;
        }
        self.set_step(BackupStep::Restoring);
        ledger.checked_unix_ms = ledger.run_unix_ms;
        ledger.check_failure =
            self.watched(bytes, self.read_back(&id)).await.err().map(|error| failure("prove", error));
        if ledger.check_failure.is_none() {
            tracing::info!(event = %log_events::BACKUP_PROVEN, %backup, %id, "restored a backup as a proof");
            ledger.proven_unix_ms = Some(unix_ms);
            self.set_step(BackupStep::Pruning);
            // The key may not allow it. Once the place is full, the next set fails.
            let _ = self.watched(bytes, self.expire(&id)).await.map_err(|error| failure("thin out", error));
        }
    }

    async fn write_set(&self, state: &State) -> Result<(), Error> {
        let (originals, mut dumps) = (self.dumps(state)?, BTreeMap::new());
        self.place.open().await?;
        let mut files = Vec::new();
        for ((name, snapshot), spec) in originals.iter().zip(state.site.backups.values()) {
            let repository = Repository::of(&state.site, name, spec);
            // The copy locks both repositories.
            self.watched(0, repository.prepare()).await?;
            self.watched(snapshot.bytes, self.place.copy(&repository, snapshot)).await?;
            files.push(repository.file);
        }
        let contents = self.watched(0, self.list()).await?;
        for ((name, original), file) in originals.into_iter().zip(files) {
            let missing = || Error::Refused(format!("the copy of backup {name} is missing there"));
            let snapshot = contents.copy_of(&original).ok_or_else(missing)?;
            dumps.insert(name, SetPart { snapshot, file: file.into() });
        }
        // New data with the last release is better than no new set. The failure is still reported, so the set is tried again.
        let (release, result) = match Box::pin(self.release(&contents)).await {
            Ok(release) => (release, Ok(())),
            Err(error) => match self.last_release(&contents) {
                Some(last) => (last, Err(error)),
                None => return Err(error),
            },
        };
        let Release { description, code, images, .. } = release;
        // The tokens are here only if this is the token server.
        let read = |path: &str| Some((path.into(), secret_file::read(path).ok()?.to_string()));
        let tokens = state.site.token_files().into_iter().filter_map(read).collect();
        let site = state.site_history.last().map(|newest| newest.text.clone()).unwrap_or_default();
        let set = Set { format: offsite::FORMAT, site, description, tokens, dumps, code, images };
        self.watched(0, self.place.write_set(&set)).await?;
        self.watched(0, self.list()).await?;
        result
    }

    /// The one that was last sent, if the place still has it.
    fn last_release(&self, contents: &Contents) -> Option<Release> {
        let is_there =
            |last: &Release| last.images.iter().chain([&last.code]).all(|it| contents.has(&it.snapshot.id));
        disk::read_json(&self.place.directory.join(LAST_RELEASE)).filter(is_there)
    }

    async fn release(&self, contents: &Contents) -> Result<Release, Error> {
        self.context.fresh_status().await;
        // The site may have moved since the run began.
        let state = &*self.context.state();
        let holder =
            state.release_reference().ok_or_else(|| Error::Refused("no server has the release".into()))?;
        let fingerprint = self.fingerprint(state).await;
        let (path, site_version) = (self.place.directory.join(LAST_RELEASE), state.site_version);
        let mut last = self.last_release(contents);
        let is_current = |last: &mut Release| {
            fingerprint.is_some()
                && (last.fingerprint, last.site_version) == (fingerprint, site_version)
                && clock::unix_ms().abs_diff(last.code.snapshot.unix_ms) < CODE_AGE_MS_MAX
        };
        if let Some(last) = last.take_if(is_current) {
            return Ok(last);
        }
        let description = self.asking(holder, self.describe(state, holder)).await?;
        let code = self.asking(holder, self.store(state, holder, Part::Code, "code.tar")).await?;
        let ids = image_ids(&description);
        let images = match last.filter(|last| image_ids(&last.description) == ids) {
            Some(last) => last.images,
            None if ids.is_empty() => None,
            None => Some(self.asking(holder, self.store(state, holder, Part::Images, "images.tar")).await?),
        };
        let release = Release { fingerprint, site_version, description, code, images };
        write_json(&path, &release).map(|()| release)
    }

    async fn asking<T>(
        &self,
        holder: NodeId,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        self.watched(0, self.shared.source.while_reporting(holder, work)).await
    }

    async fn describe(&self, state: &State, holder: NodeId) -> Result<String, Error> {
        let (mut dump, mut bytes) = (self.open(holder, Part::Description).await?, Vec::new());
        while let Some(chunk) = dump.read().await.map_err(blaming(state, holder))? {
            bytes.extend(chunk);
            if bytes.len() > DESCRIPTION_BYTES_MAX {
                return Err(blaming(state, holder)(Error::Refused("its description is too long".into())));
            }
        }
        Ok(String::from_utf8_lossy(&bytes).into())
    }

    async fn store(&self, state: &State, holder: NodeId, part: Part, file: &str) -> Result<SetPart, Error> {
        let (mut dump, mut writer) = (self.open(holder, part).await?, self.place.write_part(file)?);
        let (unix_ms, from) = (clock::unix_ms(), state.name_of(holder));
        while let Some(chunk) = dump.read().await.map_err(blaming(state, holder))? {
            writer.write(&chunk).await?;
            self.count(&chunk);
        }
        let (id, bytes) = (repository::stored_id(writer).await?, self.book.borrow().step_bytes);
        Ok(SetPart { snapshot: Snapshot { id, unix_ms, bytes, from }, file: file.into() })
    }

    async fn open(&self, holder: NodeId, part: Part) -> Result<Dump, Error> {
        if holder == self.context.me {
            return self.shared.source.part(&self.name, part).await;
        }
        Ok(Dump::part(self.shared.call.clone(), holder, &self.name, part))
    }

    /// As a restore would. Whether the dumps load is proved with their originals.
    async fn read_back(&self, id: &str) -> Result<(), Error> {
        let set: Set = serde_json::from_slice(&self.place.read(id, SET_FILE)?.finish().await?)?;
        for SetPart { snapshot, file } in set.parts() {
            let (mut reader, before) = (self.place.read(&snapshot.id, file)?, self.book.borrow().step_bytes);
            while let Some(chunk) = reader.read().await? {
                self.count(&chunk);
            }
            if self.book.borrow().step_bytes - before != snapshot.bytes {
                return Err(Error::Refused(format!(
                    "snapshot {} has another length than was written",
                    snapshot.id
                )));
            }
        }
        Ok(())
    }

    async fn expire(&self, proven_id: &str) -> Result<(), Error> {
        let contents = self.place.list().await?;
        let sets = contents.sets();
        let ids = contents.with_parts(&expendable(
            &sets,
            KEEP,
            sets.iter().find(|set| set.id == proven_id).map(|set| set.unix_ms),
            Obstacle::Shrunk,
            clock::unix_ms(),
        ));
        if ids.is_empty() {
            return Ok(());
        }
        self.place.remove(&ids).await?;
        self.list().await.map(drop)
    }

    /// Also publishes the sets.
    async fn list(&self) -> Result<Contents, Error> {
        let contents = self.place.list().await?;
        self.shared.catalog.send_modify(|all| drop(all.insert(self.name.clone(), contents.dated_sets())));
        self.book.send_modify(|book| book.sets = contents.dated_sets());
        Ok(contents)
    }

    /// Cancels work that takes too long for so many bytes, or for those that it has counted.
    async fn watched<T>(&self, bytes: u64, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        self.book.send_modify(|book| book.step_bytes = 0);
        let begun = Instant::now();
        unless(work, || {
            let allowed = Duration::from_millis(time_allowed_ms(bytes.max(self.book.borrow().step_bytes)));
            (begun.elapsed() > allowed).then_some(Error::TooSlow("the place"))
        })
        .await
    }

    fn set_step(&self, step: BackupStep) {
        self.book.send_modify(|book| book.step = step);
    }

    fn count(&self, chunk: &[u8]) {
        self.book.send_modify(|book| book.step_bytes += u64::try_from(chunk.len()).unwrap_or_default());
    }
}

fn blaming(state: &State, holder: NodeId) -> impl Fn(Error) -> Error {
    move |error| Error::Refused(format!("no release from {}: {error}", state.name_of(holder)))
}

/// The only part of a description that the agent reads.
fn image_ids(description: &str) -> BTreeMap<String, String> {
    #[derive(Default, Deserialize)]
    struct Description {
        images: BTreeMap<String, String>,
    }
    serde_json::from_str::<Description>(description).unwrap_or_default().images
}

fn write_json(path: &Path, value: &impl Serialize) -> Result<(), Error> {
    replace::private_file(path, serde_json::to_vec(value)?.as_slice()).map_err(Error::at(path))
}
