//! The loop of one database on this server: look at it, let the keeper decide, publish, act.

use std::collections::BTreeSet;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Pid, PidfdFlags, pidfd_open};
use stead_proto::features::database::relay::{RelayActivity, Target};
use stead_proto::features::database::spec::DatabaseSpec;
use stead_proto::features::database::{
    Action, Content, DatabaseSeen, Facts, Keeper, Local, Problem, Record, Stage, Step,
};
use stead_proto::id::{Name, NodeId};
use stead_proto::mesh::Observation;
use stead_proto::rules::Rules;
use stead_proto::state::State;
use stead_proto::time::Span;
use tokio::io::unix::AsyncFd;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::block_in_place;
use tokio::time::{sleep, timeout};

use super::admission::Admission;
use super::census::{Counter, Subject};
use super::confirmed::ConfirmedFile;
use super::engine::Installed;
use super::error::Error;
use super::fingerprint::Fingerprint;
use super::inputs::Inputs;
use super::known::KnownFile;
use super::password::Password;
use super::peers::Peers;
use super::start_hook::StartHook;
use super::stops::Stops;
use super::upkeep::{self, Upkeep};
use crate::base::{clock, sys};
use crate::features::Context;
use crate::host::containers::Inspected;
use crate::log_events;

/// A crash is noticed after half of this, on average.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// The same without the relay, while nothing changes. The end of the server's process ends this pause.
const LOOK_RARELY: Duration = Duration::from_millis(500);
/// The same after an action, and while writers wait for the next step.
const LOOK_SOON: Duration = Duration::from_millis(2);
/// The same while visitors wait for a restart.
const LOOK_OFTEN: Duration = Duration::from_millis(40);
/// How often a missing installation is looked for.
const FIND_EVERY: Duration = Duration::from_secs(2);

/// What the keepers of this server share.
#[derive(Clone)]
pub(super) struct Shared {
    pub(super) password: Arc<Password>,
    pub(super) peers: watch::Receiver<Peers>,
    /// What the relay has said last, without its number of sessions.
    pub(super) activity: watch::Receiver<RelayActivity>,
    pub(super) is_shutting_down: watch::Receiver<bool>,
    /// The endpoints that this server holds.
    pub(super) held: watch::Receiver<BTreeSet<Name>>,
    pub(super) updates: mpsc::Sender<Update>,
}

pub(super) struct Update {
    pub(super) name: Name,
    pub(super) seen: DatabaseSeen,
    /// With the epoch for which it was decided.
    pub(super) target: Option<(u64, Target)>,
    /// Whether its container may publish a port. Otherwise the relay also serves an application that has not left it yet.
    pub(super) is_published: bool,
    /// Dropped once the relay has been told.
    pub(super) applied: oneshot::Sender<()>,
}

struct Keeping {
    context: Context,
    shared: Shared,
    name: Name,
    confirmed: ConfirmedFile,
    is_published: bool,
    /// In the last step.
    is_primary: bool,
    /// For the log.
    last: (Stage, Option<Problem>),
    known: KnownFile,
    stops: Stops,
    /// What the core was told: whether somebody has stopped the primary.
    is_stopped: bool,
}

/// What lasts while the database's section of the site does. An upgrade replaces only the [`Installed`].
struct Section {
    spec: DatabaseSpec,
    keeper: Keeper,
    admission: Admission,
}

/// Why [`Keeping::keep`] has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    SectionChanged,
    InstallationChanged,
}

/// Ends when the database, or this server's copy, leaves the site.
pub(super) async fn run(context: Context, shared: Shared, name: Name) {
    let confirmed = ConfirmedFile::load(context.data_dir.join(format!("database-{name}.confirmed")));
    let mut keeping = Keeping {
        known: KnownFile::load(&context.data_dir, &name),
        stops: Stops::load(&context.run_dir, &name),
        is_stopped: false,
        context,
        shared,
        name,
        confirmed,
        last: Default::default(),
        is_published: true,
        is_primary: false,
    };
    while let Some((_, spec)) = keeping.spec() {
        let keeper = Keeper::new(crate::base::random::number(), keeping.confirmed.last, Rules::SOUND);
        let mut section = Section { keeper, admission: Admission::of(&spec), spec };
        while let Some((state, _)) = keeping.spec().filter(|(_, spec)| *spec == section.spec) {
            keeping.find_and_keep(&mut section, &state).await;
        }
        keeping.tell_of_stop(false).await;
    }
}

/// The result is readable once the process has ended.
fn watch_process(pid: u32) -> Option<AsyncFd<OwnedFd>> {
    let process = pidfd_open(Pid::from_raw(pid.try_into().ok()?)?, PidfdFlags::empty()).ok()?;
    sys::await_reads(process).ok()
}

/// Waits longer than `pause` if it can watch the server's process meanwhile.
async fn rest(process: Option<AsyncFd<OwnedFd>>, pause: Duration) {
    let Some(process) = process else { return sleep(pause).await };
    let _ = timeout(LOOK_RARELY, process.readable()).await;
}

impl Keeping {
    fn spec(&mut self) -> Option<(Arc<State>, DatabaseSpec)> {
        let state = self.context.states.borrow_and_update().clone();
        let spec = state.site.databases.get(&self.name)?.clone();
        state.database_servers(&self.name).contains(&self.context.me).then_some((state, spec))
    }

    async fn find_and_keep(&mut self, section: &mut Section, state: &State) {
        let (me, spec) = (self.context.me, &section.spec);
        if let Some(bridged) = spec.installation.bridged() {
            self.is_published =
                Inspected::of(&bridged.container).await.map_or(true, |container| container.publishes_ports());
        }
        let fingerprint = Fingerprint::of(&spec.installation).await;
        match Installed::find(spec, state.cluster, me, self.shared.password.clone()).await {
            Ok(mut installed) => {
                if self.keep(section, &mut installed, fingerprint).await == End::SectionChanged {
                    self.leave(&mut installed).await;
                }
            }
            Err(error) => {
                // The container may come back on an empty volume. One that runs is left to the application.
                let container = spec.installation.bridged().map(|bridged| &bridged.container);
                let is_missing = match container {
                    Some(name) => matches!(Inspected::find(name).await, Ok(None)),
                    None => false,
                };
                if is_missing {
                    section.admission.close();
                } else {
                    section.admission.open();
                }
                let mut seen =
                    DatabaseSeen::not_found(me, state.databases.get(&self.name), &error.to_string());
                seen.request.take_if(|_| spec.is_direct && self.holder(state, spec) == Some(me));
                self.tell_of_stop(false).await;
                self.publish(seen, None).await;
                sleep(FIND_EVERY).await;
            }
        }
    }

    async fn keep(
        &mut self,
        section: &mut Section,
        installed: &mut Installed,
        mut fingerprint: Fingerprint,
    ) -> End {
        let Section { spec, keeper, admission } = section;
        let (mut counter, mut upkeep) = (Counter::default(), Upkeep::of(&self.name));
        let (mut before, mut restricted) = (None, None);
        let hook = self.install_hook(spec).await;
        let end = loop {
            let mut local = installed.observe().await;
            let process =
                installed.address().map(|(pid, _)| pid).filter(|_| local.server.position().is_some());
            if fingerprint.has_changed(&spec.installation, process).await {
                admission.close();
                break End::InstallationChanged;
            }
            let Some((state, _)) = self.spec().filter(|(_, now)| now == spec) else {
                break End::SectionChanged;
            };
            let record = state.databases.get(&self.name);
            let own_record = record.filter(|record| record.primary == self.context.me);
            let is_primary = own_record.is_some();
            self.is_primary = is_primary;
            self.complete(&mut local, &state, spec, &counter);
            if spec.is_direct {
                local.is_left_stopped = self.stops.is_left_stopped(&local.server, installed.ending()).await;
            }
            self.tell_of_stop(is_primary && self.stops.is_work()).await;
            if *self.shared.is_shutting_down.borrow() {
                keeper.begin_shutdown();
            }

            let Step { access, seen, action, is_urgent, has_newcomer } =
                self.decide(keeper, &state, spec, &local);
            if has_newcomer {
                let must_close = admission.follow_newcomer(&local);
                if must_close && spec.is_direct && spec.installation.bridged().is_none() {
                    upkeep.close_newcomer(installed).await;
                }
            } else if is_primary {
                admission.follow_primary(&local.server);
            } else {
                admission.open();
            }
            let target = own_record
                .zip(installed.address())
                .map(|(record, (pid, port))| (record.epoch, Target { port, pid, access }));
            // `block_in_place` wakes another thread, even if there is nothing to store.
            if keeper.confirmed() != self.confirmed.last {
                block_in_place(|| self.confirmed.store(keeper.confirmed()));
            }
            self.publish(seen.clone(), target).await;

            let subject = match process {
                Some(pid) if has_newcomer => Some(Subject::Newcomer(pid)),
                Some(_) | None => (seen.stage == Stage::Primary).then_some(Subject::Primary),
            };
            self.remember(&mut counter, subject, installed, record, seen.stage);
            if let Some(hook) = &hook {
                hook.follow(is_primary, seen.stage, action.as_ref());
            }
            if spec.is_direct {
                self.follow_orderly_restart(installed, seen.stage, action.as_ref());
            }
            let is_restarting = is_primary && seen.stage != Stage::Primary && self.stops.is_restarting();
            let usual_pause = if is_restarting { LOOK_OFTEN } else { LOOK_EVERY };
            let pause = if is_urgent || action.is_some() { LOOK_SOON } else { usual_pause };
            upkeep.follow(installed, seen.stage).await;
            if pause == LOOK_EVERY {
                upkeep.tidy(installed, &state, seen.stage).await;
            }
            if let Some(Problem::Platform(platform)) = &seen.problem
                && let Some(old) = upkeep.follow_upgrade(installed, platform).await
            {
                self.name_set_aside(old);
                self.stops.take_action(&Action::Stop);
                break End::InstallationChanged;
            }
            let is_unchanged = before.as_ref() == Some(&local);
            before = Some(local);
            let is_idle = is_unchanged
                && matches!(seen.stage, Stage::Primary | Stage::Following)
                && self.shared.peers.borrow().values().all(|peer| peer.seen.is_some());
            let may_rest = spec.is_direct && is_idle && pause == LOOK_EVERY;
            let process = process.filter(|_| may_rest).and_then(watch_process);
            let quarantined = state.quarantined();
            if seen.stage != Stage::Primary || action.is_some() {
                restricted = None;
            } else if restricted.as_ref() != Some(&quarantined)
                && installed.restrict(&quarantined).await.is_ok()
            {
                restricted = Some(quarantined);
            }
            if let Some((action, record)) = action.zip(record) {
                self.stops.take_action(&action);
                let result = self.act(installed, &action, record, seen).await;
                keeper.finished(clock::now(), &action, result.map_err(|error| error.to_string()));
            }
            tokio::select! {
                () = rest(process, pause) => {}
                Ok(()) = self.shared.held.changed() => {}
                Ok(()) = self.context.states.changed() => {}
                Ok(()) = self.shared.peers.changed() => {}
                Ok(()) = self.shared.activity.changed() => {}
            }
        };
        if let Some(hook) = hook {
            // Without its marker, it does nothing.
            let _ = hook.remove().await;
        }
        end
    }

    /// Call it before each action.
    fn follow_orderly_restart(&self, installed: &mut Installed, stage: Stage, action: Option<&Action>) {
        let Installed::Postgres(postgres) = installed else { return };
        let is_stopped_by_agent = matches!(action, Some(Action::Stop | Action::Kill));
        if !self.is_primary || is_stopped_by_agent || *self.shared.is_shutting_down.borrow() {
            postgres.forbid_orderly_restart();
        } else if stage == Stage::Primary {
            postgres.allow_orderly_restart();
        }
    }

    /// Adds what the database's driver does not know.
    fn complete(&self, local: &mut Local, state: &State, spec: &DatabaseSpec, counter: &Counter) {
        let record = state.databases.get(&self.name);
        local.is_port_taken = self.shared.activity.borrow().taken.contains(&spec.port);
        local.has_held_database = record.is_some_and(|record| self.known.has_held(record));
        local.newcomer = counter.newcomer();
        // A newcomer that cannot become the primary must take no write.
        if let Some(newcomer) = &mut local.newcomer
            && !state.accepts_new_database_on(self.context.me)
        {
            newcomer.content = Content::Lacking;
        }
    }

    /// Notes what tells the database from a later newcomer.
    fn remember(
        &mut self,
        counter: &mut Counter,
        subject: Option<Subject>,
        installed: &Installed,
        record: Option<&Record>,
        stage: Stage,
    ) {
        if let Some(census) = counter.follow(subject, self.known.known.census.as_ref(), || installed.census())
        {
            block_in_place(|| self.known.change(|known| known.census = Some(census)));
        }
        if let Some(record) = record.filter(|record| !self.known.has_held(record))
            && matches!(stage, Stage::Primary | Stage::Following)
        {
            block_in_place(|| self.known.change(|known| known.held_since = Some(record.epoch_min)));
        }
    }

    fn name_set_aside(&mut self, directory: PathBuf) {
        tracing::warn!(
            event = %log_events::DATABASE_PROBLEM, database = %self.name, directory = %directory.display(),
            "this server's data differs from the primary's, and is kept in this directory until you delete it"
        );
        block_in_place(|| self.known.change(|known| known.set_aside = Some(directory)));
    }

    /// The site waits for a primary that somebody has stopped.
    async fn tell_of_stop(&mut self, is_stopped: bool) {
        if std::mem::replace(&mut self.is_stopped, is_stopped) != is_stopped {
            self.context.publish(Observation::DatabaseStopped { name: self.name.clone(), is_stopped }).await;
        }
    }

    /// Undoes what is no longer needed after a change of the site.
    async fn leave(&mut self, installed: &mut Installed) {
        if self.spec().is_none() {
            upkeep::keep_log(&self.name, installed, None).await;
        }
        let is_removed = !self.context.states.borrow().site.databases.contains_key(&self.name);
        if self.is_primary
            && is_removed
            && let Err(error) = installed.release().await
        {
            tracing::warn!(
                event = %log_events::DATABASE_PROBLEM, database = %self.name, %error,
                "cannot undo stead's settings, so commits may hang: see \"Remove a database\" in docs/databases.md"
            );
        }
    }

    async fn install_hook(&self, spec: &DatabaseSpec) -> Option<StartHook> {
        let hook = StartHook::of(&self.context.run_dir, &self.name, spec)?;
        if let Err(error) = hook.install().await {
            tracing::warn!(
                event = %log_events::DATABASE_PROBLEM, database = %self.name, %error,
                "cannot make a restart of the database wait until it is writable"
            );
        }
        Some(hook)
    }

    /// The log names the next holder as soon as a move is ordered. Without the relay, the jobs here need the primary until they have ended.
    fn holder(&self, state: &State, spec: &DatabaseSpec) -> Option<NodeId> {
        let is_held = spec.endpoint.as_ref().is_some_and(|name| self.shared.held.borrow().contains(name));
        if spec.is_direct && is_held { Some(self.context.me) } else { state.database_holder(&self.name) }
    }

    fn decide(&mut self, keeper: &mut Keeper, state: &State, spec: &DatabaseSpec, local: &Local) -> Step {
        let (name, connected) = (&self.name, self.shared.activity.borrow_and_update().connected.clone());
        let holder = self.holder(state, spec);
        let all = self.shared.peers.borrow_and_update();
        let seen = |node: NodeId| Some((node, all.get(&node)?.seen.as_ref()?.copies.get(name)?.clone()));
        keeper.step(&Facts {
            me: self.context.me,
            now: clock::now(),
            engine: spec.engine(),
            alone: spec.alone,
            patience: Span::from_ms(spec.patience_ms.into()),
            record: state.databases.get(name),
            servers: &state.database_servers(name),
            in_service: &state.database_candidates(name),
            quarantined: &state.quarantined(),
            first: state.database_origin(name),
            voters: state.config.voters.len(),
            holder,
            is_direct: spec.is_direct,
            peers: &connected.into_iter().filter_map(seen).collect(),
            local,
        })
    }

    async fn act(
        &mut self,
        installed: &mut Installed,
        action: &Action,
        record: &Record,
        mut seen: DatabaseSeen,
    ) -> Result<(), Error> {
        let verifiers = self
            .shared
            .peers
            .borrow()
            .iter()
            .filter_map(|(node, peer)| Some((*node, peer.seen.as_ref()?.verifier)))
            .collect();
        let (begun, (progress, mut percents)) = (clock::now(), watch::channel(0));
        let inputs = Inputs { record: record.clone(), verifiers, progress };
        let mut running = Box::pin(installed.carry_out(action, &inputs));
        let result = loop {
            tokio::select! {
                result = &mut running => break result,
                Ok(()) = percents.changed() => {
                    seen.stage = Stage::Copying { percent: *percents.borrow_and_update() };
                    self.publish(seen.clone(), None).await;
                }
            }
        };
        drop(running);
        // The first copy replaces only what the package has made.
        let was_in_use = self.known.known.held_since.is_some();
        if result.is_ok()
            && *action == (Action::Copy { keeps_old: true })
            && let Some(directory) = installed.last_kept().filter(|_| was_in_use)
            && !self.known.names_cluster_before(&directory)
        {
            self.name_set_aside(directory);
        }
        if result.is_ok() {
            let (database, took_us) = (&self.name, clock::us_since(begun));
            tracing::info!(event = %log_events::DATABASE_CHANGED, %database, took_us, "done: {}", action.as_str());
        }
        result
    }

    /// Returns once the relay has the target.
    async fn publish(&mut self, mut seen: DatabaseSeen, target: Option<(u64, Target)>) {
        seen.set_aside = self.known.set_aside();
        let (database, (stage, problem)) =
            (&self.name, std::mem::replace(&mut self.last, (seen.stage, seen.problem.clone())));
        if stage.as_str() != seen.stage.as_str() {
            tracing::info!(event = %log_events::DATABASE_STAGE, %database, "the database here is now: {}", seen.stage.as_str());
        }
        if let Some(news) = seen.problem.as_ref().filter(|_| seen.problem != problem) {
            let node = self.context.states.borrow().name_of(self.context.me);
            tracing::warn!(event = %log_events::DATABASE_PROBLEM, %database, "{}", news.advice(database, &node));
        }
        let (applied, is_applied) = oneshot::channel();
        if self
            .shared
            .updates
            .send(Update { name: self.name.clone(), seen, target, is_published: self.is_published, applied })
            .await
            .is_ok()
        {
            let _ = is_applied.await;
        }
    }
}
