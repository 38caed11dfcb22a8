//! The thread of a mirror. The holder takes snapshots of its directory, and each standby switches from one to the next as a whole.
//! `stead_proto::features::files::mirror` decides who takes whose.
//!
//! **Invariant.** The endpoint's jobs do not start before this thread allows it, and it changes the directory only while none runs.

mod accounts;
pub(super) mod archive;
mod capture;
mod contents;
mod copy;
mod disk;
mod fetch;
mod growth;
mod history;
mod inspection;
mod loss;
mod manifest;
mod members;
mod narrowing;
mod offer;
mod open_files;
mod parallel;
mod peers;
mod pin;
mod plan;
pub(super) mod proof;
mod report;
mod requests;
mod room;
mod root_inputs;
mod scanner;
mod scope;
mod snapshot;
mod spool;
mod staging;
mod take;
mod tar_stream;
mod tenure;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use stead_proto::codec::versions::MeshVersion;
use stead_proto::features::files::handover::{Obstacle, Round, Sending};
use stead_proto::features::files::mirror::{Facts, HELD_FOR, Role, Step};
use stead_proto::features::files::outlook::Growth;
use stead_proto::features::files::spec::{Mirror, Owners};
use stead_proto::id::{Name, NodeId};
use stead_proto::limits::FILES_MAX;
use tokio::runtime::Runtime;

use super::brake::{self, Brake};
use super::job::{CURRENT_FOR, Job, Remote, SILENCE_LASTS_AFTER};
use super::trash::{self, Trash};
use crate::base::clock;
use crate::features::jobs::{self, Writers};
use accounts::Accounts;
use capture::{Capture, Captured};
use copy::{LocalCopy, Settings};
use fetch::Listed;
use inspection::Inspection;
use narrowing::{Demand, Narrowing};
pub(super) use offer::Offer;
use peers::Peers;
use scanner::Scanner;
use take::{Cause, Outcome, Target};
pub(super) use take::{deleted_directory, lost_directory};
use tenure::Tenure;

/// A snapshot is followed by a pause so many times as long.
const PAUSE_PER_WORK: u32 = 4;
/// An event begins the next round after one part in so many of the usual pause.
const HASTE: u32 = 5;
/// A long copy reports its progress so often.
const FETCH_FOR: Duration = Duration::from_secs(10);
/// How long an answer is waited for: usually, and while visitors wait.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
const ANSWER_SOON_WITHIN: Duration = Duration::from_millis(700);
/// A new holder that gets no further for so long starts with what it has.
const CATCH_UP_WITHIN: Duration = SILENCE_LASTS_AFTER;
/// For one whose copy may be old. Its peer may have just booted, and still read its files.
const CATCH_UP_EXTRA: Duration = Duration::from_secs(110);
/// At first or on a full disk, and later.
const TIDY_EVERY: [Duration; 2] = [Duration::from_secs(150), Duration::from_secs(1_800)];
const ROOT_INPUTS_EVERY: Duration = Duration::from_secs(60);
const MEASURE_GROWTH_EVERY: Duration = Duration::from_secs(10);
/// The first version whose servers understand a snapshot that lacks a part.
const SCOPES_SINCE: MeshVersion = MeshVersion(22);

struct Mirroring<'a> {
    job: &'a Job,
    runtime: &'a Runtime,
    spec: &'a Mirror,
    copy: LocalCopy,
    writers: Writers,
    peers: Peers,
    capture: Capture,
    narrowing: Narrowing,
    /// When the last snapshot of everything was taken here.
    whole_at: Option<Instant>,
    /// With the time at which it was measured.
    growth: Option<(Instant, Growth)>,
    /// Whether the log has named another holder since the jobs last began here.
    has_seen_other_holder: bool,
    tenure: Tenure,
    /// The last one by this server, until all other servers have answered again.
    takeover: Option<Takeover>,
    inspection: Inspection<'a>,
    /// Those of this server, as of this round.
    accounts: Accounts,
    /// Whether the jobs of a starting holder run already, as of this round.
    are_jobs_running: bool,
    /// Of each job. They count while systemd or Docker does not answer.
    definition_files: BTreeMap<Name, Vec<PathBuf>>,
    brake: Brake,
    role: Role,
    role_since: Instant,
    sending: Option<Sending>,
    /// When a look at the original has last found a change.
    changed_at: stead_proto::time::Instant,
    following: Following,
    /// Until when a new holder tries to catch up.
    catch_up_until: Instant,
    /// Only an urgent round begins before.
    rest_until: Instant,
}

#[derive(Clone, Copy)]
struct Takeover {
    at: Instant,
    /// The changes of so long before may be missing.
    lost: Duration,
}

/// What a server remembers from one snapshot that it takes to the next.
#[derive(Default)]
struct Following {
    listed: Option<Listed>,
    /// Of the last try.
    outcome: Option<Outcome>,
    /// When it first refused a snapshot after the last that it took.
    held_since: Option<Instant>,
    /// Those of this server when it last took one, and the paths whose accounts were missing.
    accounts: Option<Accounts>,
    without_account: Vec<Vec<u8>>,
    root_inputs_checked_at: Option<Instant>,
}

/// Ends when the settings change, or the agent ends.
pub(super) fn run(job: &Job, runtime: &Runtime, offer: Arc<Offer>, home: &Path) {
    let Some(spec) = job.spec.mirror() else { return };
    let mut mirroring = Mirroring::new(job, runtime, spec, offer, home);
    let (mut problem, mut tidied_at) = (None, Instant::now());
    while job.is_wanted() {
        let result = mirroring.round();
        let is_full = result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::StorageFull);
        job.report(mirroring.seen(result.err()), &mut problem);
        if let Err(error) = room::give_up(&mut mirroring.copy, crate::base::disk::is_tight) {
            tracing::debug!(files = %job.name, %error, "cannot make room");
        }
        let [soonest, latest] = TIDY_EVERY;
        let tidy_after =
            if is_full { soonest } else { (mirroring.peers.since.elapsed() / 2).clamp(soonest, latest) };
        if tidied_at.elapsed() >= tidy_after && !mirroring.do_visitors_wait() {
            mirroring.tidy();
            tidied_at = Instant::now();
        }
        let rest = mirroring.rest_until.saturating_duration_since(Instant::now());
        job.pause(job.half().max(rest), || mirroring.is_urgent());
    }
    let is_removed = job.context.state().site.files.get(&job.name).is_none_or(|spec| spec.mirror().is_none());
    let ended = if is_removed {
        mirroring.writers.forbid().and(mirroring.copy.forget())
    } else {
        mirroring.copy.store_cache()
    };
    if let Err(error) = ended {
        tracing::debug!(files = %job.name, %error, "cannot store the state of a mirror");
    }
}

impl<'a> Mirroring<'a> {
    fn new(job: &'a Job, runtime: &'a Runtime, spec: &'a Mirror, offer: Arc<Offer>, home: &Path) -> Self {
        let settings = Settings {
            me: job.context.me,
            is_first: job.is_first(),
            path: job.spec.path.clone().into(),
            home: home.into(),
            seed: format!("{}{}", crate::base::seed::DIRECTORY, job.spec.path).into(),
            exclude: spec
                .exclude
                .iter()
                .filter_map(|path| path.as_bytes().to_vec().try_into().ok())
                .collect(),
            intake: job.spec.intake,
            entries_max: FILES_MAX,
        };
        let now = Instant::now();
        Self {
            job,
            runtime,
            spec,
            copy: LocalCopy::open(settings, offer),
            writers: Writers::new(&job.context.run_dir, &spec.endpoint, &job.name),
            peers: Peers::new(),
            capture: Capture::new(),
            narrowing: Narrowing::new(),
            whole_at: None,
            growth: None,
            has_seen_other_holder: false,
            tenure: Tenure::new(job.orders.held.clone(), job.spec.writer().cloned()),
            takeover: None,
            inspection: Inspection::new(&job.spec, home),
            accounts: Accounts::default(),
            are_jobs_running: false,
            definition_files: BTreeMap::new(),
            brake: Brake::load(home),
            role: Role::Standby,
            role_since: now,
            sending: None,
            changed_at: clock::now(),
            following: Following::default(),
            catch_up_until: now,
            rest_until: now,
        }
    }

    fn round(&mut self) -> io::Result<()> {
        self.begin_round()?;
        let looked = if self.copy.record.is_original { Ok(()) } else { self.look() };
        let patience = if self.do_visitors_wait() { ANSWER_SOON_WITHIN } else { ANSWER_WITHIN };
        let gives_up = |waited| waited >= patience || role_of(&self.writers) != self.role;
        self.peers.ask(self.job, self.runtime, self.copy.record.version.as_ref(), &gives_up);
        if role_of(&self.writers) != self.role {
            return looked;
        }
        let obeyed = self.obey();
        let done = match self.decide() {
            Step::Wait => looked,
            Step::Begin => self.begin(),
            Step::Publish => self.publish(),
            Step::Take(peer) => self.take(peer),
        };
        if self.role == Role::Writer {
            self.peers.note_original();
        } else {
            self.note_copy();
        }
        self.inspection.run(&self.copy, self.role == Role::Writer && self.job.has_suspect_peer());
        // Jobs may have run here before the section was added.
        let is_unread = self.copy.record.version.is_none() && self.peers.versions().is_empty();
        if done.is_err() || is_unread {
            self.end_sending(Err(Obstacle::CannotRead));
        } else if !self.copy.record.is_original {
            // No job has run here, so there is nothing to send.
            self.end_sending(Ok(()));
        }
        let is_held = self.following.outcome == Some(Outcome::Held);
        let mut offered = self.copy.offer.lock();
        offered.state.get_or_insert_default().refuses = is_held;
        offered.current_at = if self.role == Role::Writer { self.whole_at } else { self.peers.current_at };
        done.and(obeyed)
    }

    fn note_copy(&mut self) {
        let whole = self.copy.usable_version().filter(|_| self.copy.is_whole());
        self.peers.note_copy(whole, 2 * self.job.half());
    }

    fn begin_round(&mut self) -> io::Result<()> {
        let role = role_of(&self.writers);
        if std::mem::replace(&mut self.role, role) != role {
            (self.role_since, self.catch_up_until) = (Instant::now(), Instant::now() + CATCH_UP_WITHIN);
        }
        self.tenure.update(Instant::now());
        if self.job.renew(&mut self.sending) {
            self.copy.scanner.iter_mut().for_each(Scanner::walk_soon);
            self.sending.iter_mut().for_each(|sending| sending.set_last_change(self.changed_at));
        }
        self.are_jobs_running =
            role == Role::Starting && self.runtime.block_on(self.writers.are_running()).unwrap_or(false);
        if self.spec.owners == Owners::Names {
            self.accounts = Accounts::of_this_server();
        }
        let servers = self.job.context.states.borrow().files_servers(&self.job.name);
        let mut offered = self.copy.offer.lock();
        (offered.is_hurried, offered.accounts) = (false, self.accounts.clone());
        offered.state.get_or_insert_default().is_leaving = self.sending.is_some();
        offered.sent.retain(|node, _| servers.contains(node));
        drop(offered);
        self.copy.offer.spool.expire();
        self.following.outcome.take_if(|outcome| *outcome != Outcome::Held);
        let holder = self.job.context.states.borrow().files_holder(&self.job.name);
        if role == Role::Standby && holder.is_some_and(|(holder, _)| holder != self.job.context.me) {
            self.has_seen_other_holder = true;
        }
        // Without it, the steps that store something say why.
        let _ = trash::make_directory(&self.copy.settings.home);
        if role == Role::Standby { self.writers.forbid() } else { Ok(()) }
    }

    /// The first look at a large directory takes long. Jobs that run there already must be able to restart meanwhile.
    fn look(&mut self) -> io::Result<()> {
        if self.are_jobs_running {
            return Ok(());
        }
        let begun = Instant::now();
        let looked = self.copy.look().map(drop);
        self.rest_until = Instant::now() + begun.elapsed().min(FETCH_FOR) * PAUSE_PER_WORK;
        looked
    }

    fn decide(&self) -> Step {
        let (me, copy) = (self.job.context.me, &self.copy);
        let is_last_resort = brake::is_accepted(self.job, me)
            && copy.usable_version().is_none()
            && self.peers.versions().is_empty();
        let has_refused = self.following.outcome == Some(Outcome::Held);
        let is_chosen =
            self.role == Role::Starting && (is_last_resort || has_refused || self.are_jobs_running);
        let mut peers = self.peers.versions();
        // This server learns of that request in a moment.
        peers.retain(|node, _| self.role != Role::Writer || !self.has_later_answer(*node));
        let holder = self.job.context.states.borrow().files_holder(&self.job.name);
        let was_current = self.peers.current_at.is_some_and(|at| at.elapsed() < CURRENT_FOR);
        // A stray writer can keep a copy from being whole, and no time would help.
        let is_behind = !was_current && peers.values().max() > copy.usable_version();
        let extra_time = if is_behind { CATCH_UP_EXTRA } else { Duration::ZERO };
        let facts = Facts {
            me,
            role: self.role,
            holder: holder.map(|(holder, _)| holder),
            own: copy.usable_version(),
            is_original: copy.record.is_original,
            is_whole: copy.is_whole()
                && (self.role != Role::Standby || self.following.accounts.as_ref() == Some(&self.accounts)),
            was_current,
            is_chosen,
            has_tried: Instant::now() >= self.catch_up_until + extra_time,
            ordered: self.ordered().map(|(peer, _)| peer),
            peers: &peers,
            silence: self.peers.silence(),
        };
        facts.decide()
    }

    /// How much a server that is about to let its jobs run may lack. `None` if no other server can have newer files.
    fn loss_of_takeover(&mut self) -> Option<Duration> {
        let record = &self.copy.record;
        let was_last_writer = record.is_original && !self.has_seen_other_holder;
        if self.role != Role::Starting || record.version.is_none() || was_last_writer {
            return None;
        }
        let switched_unix_ms = record.switched_unix_ms.max(record.shared_unix_ms);
        self.note_copy();
        if let Some(current_at) = self.peers.current_at {
            let written_until =
                self.tenure.since().map_or(self.role_since, |since| since.min(self.role_since));
            return Some(written_until.saturating_duration_since(current_at));
        }
        // After a reboot of all servers, the former holder itself finds out whether it has more.
        let have_all_answered = self.peers.states.len() == self.peers.heard_at.len();
        if have_all_answered && self.peers.versions().values().max() <= self.copy.usable_version() {
            return None;
        }
        Some(Duration::from_millis(clock::unix_ms().saturating_sub(switched_unix_ms)))
    }

    fn begin(&mut self) -> io::Result<()> {
        if let Some(lost) = self.loss_of_takeover() {
            self.takeover = Some(Takeover { at: Instant::now(), lost });
        }
        self.has_seen_other_holder = false;
        self.copy.offer.lock().has_older_part = false;
        let holder = self.job.context.states.borrow().files_holder(&self.job.name);
        let begun =
            self.copy.begin(self.peers.versions().values().max(), holder.map_or(0, |(_, index)| index));
        self.inspection.run(&self.copy, self.job.has_suspect_peer());
        self.writers.allow()?;
        self.following = Following::default();
        self.job.hurry_peers();
        if self.role == Role::Writer { begun.and(self.publish()) } else { begun }
    }

    fn publish(&mut self) -> io::Result<()> {
        let (begun, looked_at) = (Instant::now(), clock::now());
        self.note_followers();
        let may_divide = self.sending.is_none() && self.job.context.states.borrow().version >= SCOPES_SINCE;
        let demand = if may_divide { Demand::AsMuchAsPossible } else { Demand::Everything };
        let captured =
            self.narrowing.capture(&mut self.capture, &mut self.copy, &self.writers, self.job.half(), demand);
        let rest = begun.elapsed().min(FETCH_FOR / PAUSE_PER_WORK) * PAUSE_PER_WORK;
        // Jobs that have needed a pause will hardly rest before the next.
        self.rest_until = self.capture.next_pause.max(Instant::now() + rest.max(self.job.half() / HASTE));
        let is_captured = captured? == Captured::Taken;
        let is_new = is_captured && self.copy.publish();
        if is_captured {
            self.note_snapshot();
        }
        if is_new || self.sending.is_some() {
            self.job.hurry_peers();
        }
        let has_changed = is_new || !is_captured;
        if has_changed {
            self.changed_at = looked_at;
        }
        let Some(sending) = &mut self.sending else { return Ok(()) };
        let of_successor = self.peers.states.get(&sending.handover.to);
        let round = Round {
            looked_at,
            has_changed,
            own: self.copy.record.version.as_ref(),
            of_successor: of_successor.map(|state| state.version.as_ref().filter(|_| state.age_ms.is_some())),
        };
        let is_refused = of_successor.is_some_and(|state| state.refuses);
        if let Some(result) = if is_refused { Some(Err(Obstacle::Held)) } else { sending.take(round) } {
            self.end_sending(result);
        }
        Ok(())
    }

    /// Forgets what no longer matters once all other servers have this one's snapshot of everything.
    fn note_followers(&mut self) {
        let own = &self.copy.record.version;
        let has_it = |node| self.peers.states.get(node).is_some_and(|state| state.version == *own);
        let is_whole = self.copy.present.as_ref().is_some_and(|present| present.scope.is_whole());
        if !is_whole || self.peers.heard_at.is_empty() || !self.peers.heard_at.keys().all(has_it) {
            return;
        }
        self.copy.forget_division();
        if self.recent_loss().is_none() {
            self.takeover = None;
        }
    }

    /// Follows each snapshot that is taken here.
    fn note_snapshot(&mut self) {
        let (Some(present), Some(scanner)) = (&self.copy.present, &self.copy.scanner) else { return };
        if !present.scope.is_whole() {
            return;
        }
        self.whole_at = Some(present.seen_at);
        if self.growth.as_ref().is_none_or(|(at, _)| at.elapsed() >= MEASURE_GROWTH_EVERY) {
            let shared_unix_ms = self.copy.record.shared_unix_ms;
            let growth = growth::measure(&scanner.top, &present.manifest, shared_unix_ms, clock::unix_ms());
            self.growth = Some((Instant::now(), growth));
        }
    }

    fn take(&mut self, node: NodeId) -> io::Result<()> {
        let ordered = self.ordered().map(|(_, cause)| cause);
        self.check_root_inputs()?;
        if self.copy.record.is_original || self.following.accounts.is_none() || !self.copy.is_whole() {
            self.runtime.block_on(self.writers.stop())?;
        }
        let (role, accounts) = (role_of(&self.writers), self.accounts.clone());
        let gives_up = || role_of(&self.writers) != role;
        let peer = Remote { job: self.job, runtime: self.runtime, node, gives_up: &gives_up };
        let listed = fetch::latest(&peer, self.following.listed.take())?;
        if !listed.version.is_plausible(self.copy.record.version.as_ref()) {
            return Err(io::Error::other("the other server has sent an invalid version"));
        }
        let (version, mut manifest) = (listed.version.clone(), listed.manifest.clone());
        if self.spec.owners == Owners::Names {
            self.following.without_account = accounts.translate(&listed.accounts, &mut manifest);
        }
        let scope = listed.scope.clone();
        self.following.listed = Some(listed);
        let target = Target {
            version,
            manifest,
            scope,
            cause: ordered.unwrap_or_else(|| self.usual_cause(node)),
            peer: &peer,
            end: Instant::now() + FETCH_FOR,
        };
        let prepared = take::prepare(&mut self.copy, target);
        if prepared.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::StorageFull) {
            self.copy.give_up_staging()?;
        }
        match *self.following.outcome.insert(prepared?) {
            Outcome::Lacking { arrived: 0, .. } => {}
            Outcome::Held => _ = self.following.held_since.get_or_insert_with(Instant::now),
            Outcome::Lacking { .. } => self.catch_up_until = Instant::now() + CATCH_UP_WITHIN,
            Outcome::Ready => {
                self.following.held_since = None;
                take::confirm(&mut self.copy)?;
                (self.following.accounts, self.catch_up_until) = (Some(accounts), Instant::now());
                if let Some(cause) = ordered {
                    self.answer_like(node, cause)?;
                }
            }
        }
        Ok(())
    }

    fn usual_cause(&self, peer: NodeId) -> Cause {
        let is_overdue = self.following.held_since.is_some_and(|since| since.elapsed() >= HELD_FOR);
        if brake::is_accepted(self.job, peer) {
            Cause::Decision
        } else if is_overdue && self.role == Role::Standby {
            Cause::Overdue
        } else {
            Cause::Following
        }
    }

    fn check_root_inputs(&mut self) -> io::Result<()> {
        if self.following.root_inputs_checked_at.is_some_and(|at| at.elapsed() < ROOT_INPUTS_EVERY) {
            return Ok(());
        }
        let mut files = Vec::new();
        for (name, target) in self.job.context.state().site.jobs_of(&self.spec.endpoint) {
            let asked = self.runtime.block_on(jobs::definition_files(target));
            let of_job = asked.or_else(|error| self.definition_files.remove(name).ok_or(error))?;
            files.extend(of_job.clone());
            self.definition_files.insert(name.clone(), of_job);
        }
        if let Some(path) = root_inputs::first(&self.copy.settings, files, &root_inputs::SYSTEM_DIRECTORIES) {
            return Err(io::Error::other(format!("root takes orders from {path:?}. Add it to `exclude`")));
        }
        if let Some(path) = root_inputs::of_cron(&self.copy.settings) {
            return Err(io::Error::other(format!(
                "cron runs {path:?} as root. Give that job to the application's user"
            )));
        }
        self.following.root_inputs_checked_at = Some(Instant::now());
        Ok(())
    }

    fn end_sending(&self, result: Result<(), Obstacle>) {
        if let Some(sending) = &self.sending {
            self.job.report_sent(sending.handover, result);
        }
    }

    /// A holder that has waited for long has no copy, and haste does not help.
    fn do_visitors_wait(&self) -> bool {
        self.job.handover().is_some()
            || (self.role == Role::Starting && self.role_since.elapsed() < CURRENT_FOR)
    }

    fn is_urgent(&mut self) -> bool {
        let has_events = self.copy.scanner.as_mut().is_some_and(Scanner::has_events);
        role_of(&self.writers) != self.role
            || self.do_visitors_wait()
            || (self.role != Role::Writer && self.copy.offer.lock().is_hurried)
            || (self.role == Role::Writer && has_events && Instant::now() >= self.rest_until)
            || matches!(self.following.outcome, Some(Outcome::Lacking { arrived: 1.., .. }))
    }

    fn tidy(&self) {
        Trash(self.copy.settings.home.join("trash")).expire(clock::unix_ms());
        if let Err(error) = self.copy.history.thin_out().and(self.copy.store_cache()) {
            tracing::debug!(files = %self.job.name, %error, "cannot tidy up a mirror");
        }
    }
}

fn role_of(writers: &Writers) -> Role {
    match (writers.have_permit(), writers.are_allowed()) {
        (false, _) => Role::Standby,
        (true, false) => Role::Starting,
        (true, true) => Role::Writer,
    }
}
