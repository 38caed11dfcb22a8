//! This server's directory: which snapshot it has, and whether it still equals that.
//!
//! **Invariant.** A copy counts as whole only after a scan has found the digest of its snapshot.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use serde::{Deserialize, Serialize};
use stead_proto::features::files::mirror::Amount;
use stead_proto::features::files::spec::Intake;
use stead_proto::features::files::sqlite::Version;
use stead_proto::id::NodeId;

use super::disk::key_of;
use super::history::History;
use super::loss::LostFiles;
use super::manifest::{self, Hash, Manifest, STANDBY_FACTOR};
use super::offer::Offer;
use super::scanner::{Pass, Scanner};
use super::scope::Scope;
use super::snapshot::Snapshot;
use super::staging::{self, Staging, Switch};
use crate::base::{clock, replace};
use crate::features::files::tree::Tree;
use crate::features::files::watcher::Paths;

const RECORD: &str = "mirror";
const CACHE: &str = "hashes";
const BRAKE: &str = "brake";
/// Exists while the other servers may lack changes that are older than the last snapshot that they took from here.
const DIVIDED: &str = "divided";
/// Each has less to read than the one before.
const PASSES_MAX: usize = 3;

#[derive(Clone)]
pub(super) struct Settings {
    pub(super) me: NodeId,
    /// Whether this server is the first in `on`.
    pub(super) is_first: bool,
    pub(super) path: PathBuf,
    /// For the record, the history and what is set aside.
    pub(super) home: PathBuf,
    /// Where the [seed](crate::base::seed) would have its files.
    pub(super) seed: PathBuf,
    pub(super) exclude: Paths,
    pub(super) intake: Intake,
    /// Of a snapshot that the holder takes.
    pub(super) entries_max: usize,
}

/// What outlasts a power cut. Its format does not change.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) path: PathBuf,
    pub(super) version: Option<Version>,
    pub(super) digest: Hash,
    pub(super) entries: u64,
    /// Whether the jobs may have run here since the last switch.
    pub(super) is_original: bool,
    /// When this server got its first snapshot, and when its last switch ended.
    pub(super) shared_unix_ms: u64,
    pub(super) switched_unix_ms: u64,
    /// The number of a day, and the size that the directory had when it began.
    pub(super) quota_base: (u64, u64),
    /// One that has begun. The rest is already that of the new snapshot.
    pub(super) switch: Option<Switch>,
}

/// The directory at one instant.
#[derive(Clone)]
pub(super) struct Present {
    pub(super) manifest: Arc<Manifest>,
    pub(super) digest: Hash,
    pub(super) amount: Amount,
    pub(super) scope: Scope,
    pub(super) seen_at: Instant,
    seen_unix_ms: u64,
}

pub(super) struct LocalCopy {
    pub(super) settings: Settings,
    pub(super) offer: Arc<Offer>,
    pub(super) record: Record,
    pub(super) history: History,
    pub(super) lost: LostFiles,
    /// `None` while the directory cannot be opened.
    pub(super) scanner: Option<Scanner>,
    pub(super) present: Option<Present>,
    pub(super) staging: Option<Staging>,
}

impl LocalCopy {
    pub(super) fn open(settings: Settings, offer: Arc<Offer>) -> Self {
        let stored = load(&settings.home, RECORD).filter(|record: &Record| record.path == settings.path);
        let record = stored.unwrap_or_else(|| Record { path: settings.path.clone(), ..Record::default() });
        let history = History::new(&settings.home);
        let lost = load(&settings.home, BRAKE).filter(|_| record.version.is_some()).unwrap_or_default();
        let copy =
            Self { settings, offer, record, history, lost, scanner: None, present: None, staging: None };
        copy.update_offer();
        copy
    }

    pub(super) fn is_whole(&self) -> bool {
        self.usable_version().is_some()
            && self.present.as_ref().is_some_and(|present| present.digest == self.record.digest)
    }

    /// `None` if no application should start here. A few stray changes are better than no site.
    pub(super) fn usable_version(&self) -> Option<&Version> {
        let Record { version, entries, is_original, switch, .. } = &self.record;
        let has_most = self.present.as_ref().is_some_and(|present| 2 * present.amount.files >= *entries);
        version.as_ref().filter(|_| *is_original || (switch.is_none() && has_most))
    }

    /// Opens the directory again, because a deployment or a mount may have replaced it.
    pub(super) fn scanner(&mut self) -> io::Result<&mut Scanner> {
        let (Settings { path, home, exclude, intake, .. }, last) = (&self.settings, self.scanner.take());
        let top = Tree::open(path, *intake).map(Tree::into_top);
        let key = |top: &std::fs::File| top.metadata().ok().map(|found| key_of(&found));
        if let Some(last) = last.filter(|last| top.as_ref().is_ok_and(|top| key(top) == key(&last.top))) {
            return Ok(self.scanner.insert(last));
        }
        (self.present, self.staging) = (None, None);
        let top = top.map_err(|why| io::Error::other(format!("{} {why}", path.display())))?;
        Ok(self.scanner.insert(Scanner::new(top, exclude.clone(), load(home, CACHE).unwrap_or_default())))
    }

    /// Makes one pass. Returns whether that has found a state of one instant, which [`Self::conclude`] must then take.
    pub(super) fn pass(&mut self, processes: &[u32], paused_until: Option<Instant>) -> io::Result<bool> {
        self.pass_up_to(self.settings.entries_max, processes, paused_until)
    }

    fn pass_up_to(
        &mut self,
        entries_max: usize,
        processes: &[u32],
        paused_until: Option<Instant>,
    ) -> io::Result<bool> {
        let (offer, is_original) = (self.offer.clone(), self.record.is_original);
        let scanner = self.scanner()?;
        // In the first pass, all blocks are new.
        let spool = (is_original && scanner.busy.is_some()).then_some(&offer.spool);
        scanner.doubt(std::mem::take(&mut offer.lock().outdated));
        scanner.pass(Pass { processes, spool, paused_until, entries_max })
    }

    /// The last pass began at `seen_at`.
    pub(super) fn conclude(&mut self, seen_at: Instant) -> io::Result<()> {
        let seen_unix_ms =
            clock::unix_ms().saturating_sub(seen_at.elapsed().as_millis().try_into().unwrap_or(0));
        let scanner = self.scanner.as_mut().ok_or(io::ErrorKind::NotFound)?;
        let (manifest, scope) = (scanner.manifest()?, scanner.scope().clone());
        let divided = self.settings.home.join(DIVIDED);
        if !scope.is_whole() && !divided.exists() {
            // With a full disk here, the standby's copy matters most.
            let _ = store(&self.settings.home, DIVIDED, &());
        }
        self.present =
            Some(match self.present.take().filter(|last| Arc::ptr_eq(&last.manifest, &manifest)) {
                Some(last) => Present { scope, seen_at, seen_unix_ms, ..last },
                None => Present {
                    digest: manifest.digest()?,
                    amount: manifest.amount(),
                    manifest,
                    scope,
                    seen_at,
                    seen_unix_ms,
                },
            });
        Ok(())
    }

    /// Looks at a directory that nothing should write to.
    pub(super) fn look(&mut self) -> io::Result<Present> {
        self.finish_switch(&mut || Ok(()))?;
        self.scanner()?.set_scope(Scope::Whole);
        for _ in 0..PASSES_MAX {
            let begun = Instant::now();
            if self.pass_up_to(STANDBY_FACTOR * self.settings.entries_max, &[], None)? {
                self.conclude(begun)?;
                self.update_offer();
                return Ok(self.present.clone().expect("it was just concluded"));
            }
        }
        Err(io::Error::other(
            "a program keeps writing to it without the endpoint. Give that run = \"holder\"",
        ))
    }

    /// Makes this directory the original, in a generation after that of `latest`. The jobs may run even if this fails.
    pub(super) fn begin(&mut self, latest: Option<&Version>, log_index: u64) -> io::Result<()> {
        self.record.version = Some(self.next_generation(latest, log_index));
        (self.record.is_original, self.record.switch, self.staging) = (true, None, None);
        self.store()?;
        staging::remove(&self.scanner()?.top)
    }

    pub(super) fn next_generation(&self, latest: Option<&Version>, log_index: u64) -> Version {
        let own = self.record.version.clone().unwrap_or_default();
        let generation = latest.map_or(0, |latest| latest.generation).max(own.generation).saturating_add(1);
        Version { generation: generation.max(log_index), author: self.settings.me, ..own }
    }

    /// Offers the present state of the original. Returns whether that is a new one.
    pub(super) fn publish(&mut self) -> bool {
        let (Some(present), Some(version)) = (&self.present, &mut self.record.version) else { return false };
        let last = self.offer.lock().snapshot.clone();
        let differs = |last: Snapshot| {
            last.scope != present.scope
                || last.manifest.top != present.manifest.top
                || last.manifest.excluded_directories != present.manifest.excluded_directories
        };
        let is_new = present.digest != self.record.digest || last.is_some_and(differs);
        if is_new {
            version.add_change(self.settings.me, present.seen_unix_ms);
            (self.record.digest, self.record.entries) = (present.digest, present.amount.files);
            // With a full disk here, the standby's copy matters most.
            let _ = self.store();
        }
        self.update_offer();
        is_new
    }

    pub(super) fn finish_switch(&mut self, step: &mut dyn FnMut() -> io::Result<()>) -> io::Result<()> {
        let top = self.scanner()?.top.clone();
        let Some(switch) = &self.record.switch else { return Ok(()) };
        self.present = None;
        let switching = self.offer.lock_switch();
        switch.run(&top, step)?;
        drop(switching);
        let switch = self.record.switch.take();
        self.record.switched_unix_ms = clock::unix_ms();
        // Otherwise the next agent would repeat it, over the application's changes.
        self.store().inspect_err(|_| self.record.switch = switch)?;
        staging::remove(&top)
    }

    pub(super) fn store(&mut self) -> io::Result<()> {
        if self.record.shared_unix_ms == 0 {
            self.record.shared_unix_ms = clock::unix_ms();
        }
        let stored = store(&self.settings.home, RECORD, &self.record);
        self.update_offer();
        stored
    }

    pub(super) fn set_lost(&mut self, lost: LostFiles) {
        if lost != self.lost {
            // If this fails, the brake still has them until the agent restarts.
            let _ = store(&self.settings.home, BRAKE, &lost);
            self.lost = lost;
        }
    }

    /// Whether it has offered snapshots that lack a part, and no other server is known to have that.
    pub(super) fn was_divided(&self) -> bool {
        self.settings.home.join(DIVIDED).exists()
    }

    pub(super) fn forget_division(&self) {
        // If it stays, a few more files are set aside than need be.
        let _ = std::fs::remove_file(self.settings.home.join(DIVIDED));
    }

    /// Deletes what was collected for the next snapshot. A switch that has begun keeps its files.
    pub(super) fn give_up_staging(&mut self) -> io::Result<()> {
        if self.record.switch.is_some() {
            return Ok(());
        }
        self.staging = None;
        staging::remove(&self.scanner()?.top)
    }

    pub(super) fn store_cache(&self) -> io::Result<()> {
        self.scanner.as_ref().map_or(Ok(()), |scanner| store(&self.settings.home, CACHE, &scanner.cache()))
    }

    /// For a section that is removed. If it comes back, an old version must not win.
    pub(super) fn forget(mut self) -> io::Result<()> {
        self.finish_switch(&mut || Ok(()))?;
        store(&self.settings.home, RECORD, &Record::default())?;
        staging::remove(&self.scanner()?.top)
    }

    fn update_offer(&self) {
        let mut offered = self.offer.lock();
        offered.state.get_or_insert_default().version.clone_from(&self.record.version);
        match (&self.record.version, &self.present, &self.scanner) {
            (Some(version), Some(present), Some(scanner)) if self.is_whole() => {
                offered.snapshot = Some(Snapshot {
                    version: version.clone(),
                    manifest: present.manifest.clone(),
                    top: scanner.top.clone(),
                    seen_at: present.seen_at,
                    scope: present.scope.clone(),
                    is_original: self.record.is_original,
                });
            }
            _ => offered.snapshot = None,
        }
    }
}

fn load<T: serde::de::DeserializeOwned>(home: &Path, name: &str) -> Option<T> {
    manifest::decode(&std::fs::read(home.join(name)).ok()?)
}

fn store(home: &Path, name: &str, value: &impl Serialize) -> io::Result<()> {
    replace::private_file(&home.join(name), manifest::encode(value)?.as_slice())
}
