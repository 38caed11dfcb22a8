//! The loop of one database on this server: look at it, let the keeper decide, publish, act.

use std::collections::BTreeSet;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::process::{Pid, PidfdFlags, pidfd_open};
use stead_proto::features::database::relay::{RelayActivity, Target};
use stead_proto::features::database::spec::DatabaseSpec;
use stead_proto::features::database::{
    Action, DatabaseSeen, Facts, Keeper, Local, Problem, Record, Stage, Step,
};
use stead_proto::id::{Name, NodeId};
use stead_proto::rules::Rules;
use stead_proto::state::State;
use stead_proto::time::Span;
use tokio::io::unix::AsyncFd;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::block_in_place;
use tokio::time::{sleep, timeout};

use super::confirmed::ConfirmedFile;
use super::engine::Installed;
use super::error::Error;
use super::inputs::Inputs;
use super::password::Password;
use super::peers::Peers;
use super::start_hook::StartHook;
use super::stops::Stops;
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
const TIDY_EVERY: Duration = Duration::from_secs(60);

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
    /// For the log.
    last: (Stage, Option<Problem>),
    /// The last setting for the log that backups fetch, and when it was applied.
    log_kept: Option<(Option<u64>, Instant)>,
}

/// Ends when the database, or this server's copy, leaves the site.
pub(super) async fn run(context: Context, shared: Shared, name: Name) {
    let confirmed = ConfirmedFile::load(context.data_dir.join(format!("database-{name}.confirmed")));
    let mut keeping = Keeping {
        context,
        shared,
        name,
        confirmed,
        last: Default::default(),
        log_kept: None,
        is_published: true,
    };
    while let Some((state, spec)) = keeping.spec() {
        if let Some(bridged) = spec.installation.bridged() {
            keeping.is_published =
                Inspected::of(&bridged.container).await.map_or(true, |container| container.publishes_ports());
        }
        let (me, password) = (&keeping.context.me, &keeping.shared.password);
        match Installed::find(&spec, state.cluster, *me, password.clone()).await {
            Ok(installed) => keeping.keep(installed, &spec).await,
            Err(error) => {
                let mut seen =
                    DatabaseSeen::not_found(*me, state.databases.get(&keeping.name), &error.to_string());
                seen.request.take_if(|_| spec.is_direct && keeping.holder(&state, &spec) == Some(*me));
                keeping.publish(seen, None).await;
                sleep(FIND_EVERY).await;
            }
        }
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

    /// Runs until the settings change.
    async fn keep(&mut self, mut installed: Installed, spec: &DatabaseSpec) {
        let mut keeper = Keeper::new(crate::base::random::number(), self.confirmed.last, Rules::SOUND);
        let (mut is_primary, mut restricted, mut stops) = (false, None, Stops::default());
        let (hook, mut before) = (self.install_hook(spec).await, None);
        loop {
            let mut local = installed.observe().await;
            local.is_port_taken = self.shared.activity.borrow().taken.contains(&spec.port);
            let Some((state, _)) = self.spec().filter(|(_, now)| now == spec) else { break };
            if *self.shared.is_shutting_down.borrow() {
                keeper.begin_shutdown();
            }
            let Step { access, seen, action, is_urgent } = self.decide(&mut keeper, &state, spec, &local);
            let record = state.databases.get(&self.name).filter(|record| record.primary == self.context.me);
            let target = record
                .zip(installed.address())
                .map(|(record, (pid, port))| (record.epoch, Target { port, pid, access }));
            is_primary = record.is_some();
            // `block_in_place` wakes another thread, even if there is nothing to store.
            if keeper.confirmed() != self.confirmed.last {
                block_in_place(|| self.confirmed.store(keeper.confirmed()));
            }
            self.publish(seen.clone(), target).await;
            let action = stops.filter(spec, is_primary, seen.stage, action).await;
            if let Some(hook) = &hook {
                hook.follow(is_primary, seen.stage, action.as_ref());
            }
            let usual_pause = if stops.is_restarting(seen.stage) { LOOK_OFTEN } else { LOOK_EVERY };
            let pause = if is_urgent || action.is_some() { LOOK_SOON } else { usual_pause };
            if !matches!(seen.stage, Stage::Primary | Stage::Following) {
                // A rewind or a new copy drops it.
                self.log_kept = None;
            } else if pause == LOOK_EVERY {
                self.tidy(&mut installed, &state).await;
            }
            let is_unchanged = before.as_ref() == Some(&local);
            before = Some(local);
            let is_idle = is_unchanged
                && matches!(seen.stage, Stage::Primary | Stage::Following)
                && self.shared.peers.borrow().values().all(|peer| peer.seen.is_some());
            let may_rest = spec.is_direct && is_idle && pause == LOOK_EVERY;
            let process = installed.address().filter(|_| may_rest).and_then(|(pid, _)| watch_process(pid));
            let quarantined = state.quarantined();
            if seen.stage != Stage::Primary || action.is_some() {
                restricted = None;
            } else if restricted.as_ref() != Some(&quarantined)
                && installed.restrict(&quarantined).await.is_ok()
            {
                restricted = Some(quarantined);
            }
            if let Some((action, record)) = action.zip(state.databases.get(&self.name)) {
                let result = self.act(&mut installed, &action, record, seen).await;
                keeper.finished(clock::now(), &action, result.map_err(|error| error.to_string()));
            }
            tokio::select! {
                () = rest(process, pause) => {}
                Ok(()) = self.shared.held.changed() => {}
                Ok(()) = self.context.states.changed() => {}
                Ok(()) = self.shared.peers.changed() => {}
                Ok(()) = self.shared.activity.changed() => {}
            }
        }
        if let Some(hook) = hook {
            // Without its marker, it does nothing.
            let _ = hook.remove().await;
        }
        if self.spec().is_none() {
            self.keep_log(&mut installed, None).await;
        }
        let is_removed = !self.context.states.borrow().site.databases.contains_key(&self.name);
        if is_primary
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

    /// Lets go of the log and the previous data that are no longer needed.
    async fn tidy(&mut self, installed: &mut Installed, state: &State) {
        let ms = state.log_kept_ms(&self.name);
        if self.log_kept.is_some_and(|(before, at)| before == ms && at.elapsed() < TIDY_EVERY) {
            return;
        }
        self.log_kept = Some((ms, Instant::now()));
        self.keep_log(installed, ms).await;
        installed.expire_previous(state.absence.is_some());
    }

    async fn keep_log(&self, installed: &mut Installed, ms: Option<u64>) {
        if let Err(error) = installed.keep_log(ms).await {
            tracing::warn!(
                event = %log_events::DATABASE_PROBLEM, database = %self.name, %error,
                "cannot adjust the replication slot stead_log, which keeps the log for backups"
            );
        }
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
        if result.is_ok() {
            let (database, took_us) = (&self.name, clock::us_since(begun));
            tracing::info!(event = %log_events::DATABASE_CHANGED, %database, took_us, "done: {}", action.as_str());
        }
        result
    }

    /// Returns once the relay has the target.
    async fn publish(&mut self, seen: DatabaseSeen, target: Option<(u64, Target)>) {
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
