//! Carries out the core's orders for the jobs of each endpoint: it writes the permit, starts the guard, and tells whether all is quiet.
//!
//! **Invariant.** Only the guard and `stead if-holder` start jobs, and both watch the permit themselves. A frozen agent can neither
//! keep a job running nor start one late.

mod cgroups;
mod command_line;
mod control;
mod drop_ins;
mod execs;
mod failures;
pub mod guard;
pub mod if_holder;
mod order;
mod pause;
mod place;
mod programs;
mod skipped_cron;
mod start_once;
mod stop_timeouts;
mod stopped;
mod writers;

pub(crate) use command_line::CommandLine;
pub(crate) use pause::PAUSE_MAX;
pub(crate) use place::Guards;
pub(crate) use stopped::{has_stopped_job, stop_for_now};
pub(crate) use writers::{Writers, definition_files};

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::Duration;

use stead_proto::features::jobs::JobsSeen;
use stead_proto::features::jobs::permits::{Order, Permit};
use stead_proto::id::{Name, NodeId};
use stead_proto::mesh::Observation;
use stead_proto::roster::bounded_text;
use stead_proto::state::State;
use stead_proto::time::Instant;
use tokio::sync::watch;

use super::Context;
use crate::host::recent::Freshness;
use failures::Failures;
use place::Place;
use programs::{FINISH_WITHIN, Programs};

/// How often jobs are looked at, and how often while they stop.
const LOOK_EVERY: Duration = Duration::from_secs(5);
const LOOK_SOON: Duration = Duration::from_millis(100);
const LOOK_BESIDE_GUARD: Duration = Duration::from_secs(1);
/// The longer they take to stop, the rarer the looks.
const LOOKS_PER_WAIT: u32 = 20;

/// Any permit from before an order has long expired by then, so only an operator can start a job against it.
const SETTLED_AFTER: Duration = Duration::from_secs(20);

/// An order whose permit is on the disk.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Placed {
    serial: u64,
    /// Without its instant, so that a renewal is no change.
    permit: Permit,
    inherited: Option<Instant>,
    failure: Option<String>,
}

type AllPlaced = BTreeMap<Name, Placed>;

/// `changes` is told when another kind of permit is on the disk.
pub(crate) async fn run(
    context: Context,
    orders: watch::Receiver<BTreeMap<Name, Order>>,
    changes: watch::Sender<()>,
) {
    let (root, (sender, placed)) = (place::root_beside(&context.run_dir), watch::channel(None));
    place::set_root_of_agent(&root);
    // systemd and Docker may be slow, and must not delay a permit.
    tokio::join!(
        place_permits(context.clone(), &root, orders.clone(), &sender, &changes),
        skipped_cron::watch(context.clone(), orders),
        stopped::watch(context.clone(), &root),
        keep_jobs(context, &root, placed)
    );
}

async fn place_permits(
    context: Context,
    root: &Path,
    mut orders: watch::Receiver<BTreeMap<Name, Order>>,
    placed: &watch::Sender<Option<AllPlaced>>,
    changes: &watch::Sender<()>,
) {
    while orders.changed().await.is_ok() {
        let (orders, before) =
            (orders.borrow_and_update().clone(), placed.borrow().clone().unwrap_or_default());
        let (root, state) = (root.to_owned(), context.state());
        let place = move |(name, order): (Name, Order)| {
            let place = Place::new(&root, name.as_str());
            let inherited = before.get(&name).map_or_else(|| place.permit(), |before| before.inherited);
            let mirrors = state
                .site
                .files
                .iter()
                .filter(|(_, spec)| spec.mirror().is_some_and(|mirror| mirror.endpoint == name));
            let mirrors: Vec<String> = mirrors.map(|(mirror, _)| mirror.to_string()).collect();
            let failure = place.set_permit(order.permit, &mirrors).err().map(|error| error.to_string());
            let permit = match order.permit {
                Permit::Run(_) => Permit::Run(Instant::ZERO),
                Permit::Finish(_) => Permit::Finish(Instant::ZERO),
                Permit::Wait | Permit::Stop => order.permit,
            };
            (name, Placed { serial: order.serial, permit, inherited, failure })
        };
        let Ok(all) =
            tokio::task::spawn_blocking(move || Some(orders.into_iter().map(place).collect())).await
        else {
            return;
        };
        if placed.send_if_modified(|before| std::mem::replace(before, all) != *before) {
            changes.send_replace(());
        }
    }
}

async fn keep_jobs(mut context: Context, root: &Path, mut placed: watch::Receiver<Option<AllPlaced>>) {
    let (mut published, mut ordered_at) = (BTreeMap::new(), std::time::Instant::now());
    let mut earlier = None;
    let (mut failures, mut published_failures) = (Failures::load(&context.data_dir), BTreeMap::new());
    loop {
        let (state, all) = (context.states.borrow_and_update().clone(), placed.borrow_and_update().clone());
        // Whatever has ended the pause. With the age of an earlier order, a Redis that has just begun to save would be killed.
        if std::mem::replace(&mut earlier, all.clone()) != all {
            ordered_at = std::time::Instant::now();
        }
        let (mut pause, mut ending) = (Duration::MAX, Vec::new());
        if let Some(all) = all {
            let without_permit = all.iter().filter(|(_, order)| !matches!(order.permit, Permit::Run(_)));
            ending.extend(without_permit.map(|(endpoint, _)| Place::new(root, endpoint.as_str())));
            ending.retain(guard::seems_to_run);
            let found = keep_all(root, &state, context.me, &all, ordered_at.elapsed()).await;
            for ((endpoint, seen), order) in found.iter().zip(all.values()) {
                if !seen.is_idle && !matches!(order.permit, Permit::Run(_)) {
                    // The end of a guard ends the pause, and a look would only slow the jobs' stop down.
                    let least = if ending.is_empty() { LOOK_SOON } else { LOOK_BESIDE_GUARD };
                    pause = pause.min((ordered_at.elapsed() / LOOKS_PER_WAIT).clamp(least, LOOK_EVERY));
                } else if state.site.jobs_of(endpoint).next().is_some() {
                    pause = pause.min(LOOK_EVERY);
                }
                if published.get(endpoint) != Some(seen) {
                    context
                        .publish(Observation::Jobs { endpoint: endpoint.clone(), seen: seen.clone().into() })
                        .await;
                }
            }
            // Only now, because the next holder waits for the word that all is idle here.
            for ((endpoint, seen), order) in found.iter().zip(all.values()) {
                let place = Place::new(root, endpoint.as_str());
                failures.note_permit(endpoint, order.permit, &place);
                if seen.is_idle {
                    failures.look_after_stop(&state.site, endpoint, &place).await;
                }
            }
            published = found;
        }
        if *failures.all() != published_failures {
            published_failures.clone_from(failures.all());
            context.publish(Observation::FailedInMove(published_failures.clone())).await;
        }
        // The jobs of a removed endpoint are no longer stead's to stop. The newest state has every endpoint that has an order.
        let newest = context.state();
        Place::remove_all(root, |endpoint| {
            !newest.site.endpoints.keys().any(|name| name.as_str() == endpoint)
        });
        tokio::select! {
            changed = placed.changed() => if changed.is_err() {
                return;
            },
            () = context.pause(Some(pause)) => {}
            () = guard::one_ends(&ending), if !ending.is_empty() => {}
        }
    }
}

/// The orders have not changed for `age`.
async fn keep_all(
    root: &Path,
    state: &State,
    me: NodeId,
    orders: &AllPlaced,
    age: Duration,
) -> BTreeMap<Name, JobsSeen> {
    let (site, mut found, mut markers) = (&state.site, BTreeMap::new(), BTreeMap::new());
    for (endpoint, order) in orders {
        // Only a server without a permit must prove that it is idle. With one, visitors may wait for the start.
        let must_prove = age < SETTLED_AFTER && !matches!(order.permit, Permit::Run(_));
        let freshness = if must_prove { Freshness::New } else { Freshness::Recent };
        let place = Place::new(root, endpoint.as_str());
        let (seen, programs) = keep(&place, order, state, me, endpoint, freshness).await;
        if order.permit == Permit::Stop && !seen.is_idle && age >= FINISH_WITHIN {
            programs.kill().await;
        }
        markers.extend(programs.all_units().map(|unit| (unit.clone(), place.marker())));
        found.insert(endpoint.clone(), seen);
    }
    if let Err(error) = drop_ins::keep(root, &markers).await {
        let problem = bounded_text(&format!("cannot keep it from starting at the next boot: {error}"));
        for (endpoint, seen) in &mut found {
            seen.problems.extend(site.jobs_of(endpoint).map(|(name, _)| (name.clone(), problem.clone())));
        }
    }
    found
}

/// Makes the jobs of one endpoint follow the order.
async fn keep(
    place: &Place,
    order: &Placed,
    state: &State,
    me: NodeId,
    endpoint: &Name,
    freshness: Freshness,
) -> (JobsSeen, Programs) {
    let site = &state.site;
    let jobs = Vec::from_iter(site.jobs_of(endpoint));
    // A permit that expires during the look could still have started a job.
    let had_permit = place.has_valid_permit();
    let targets = Vec::from_iter(jobs.iter().map(|(_, target)| *target));
    let (mut programs, all_found) = Programs::look_at(&targets, freshness).await;
    let (mut problems, mut runs, mut is_running) = (BTreeMap::new(), BTreeMap::new(), false);
    for ((name, target), found) in jobs.iter().zip(all_found) {
        if site.files.values().any(|spec| site.redis_of(spec) == Some(*target)) {
            programs.set_store(target);
        }
        is_running |= found.is_running;
        runs.extend(found.run.map(|run| ((*name).clone(), run)));
        problems.extend(found.problem.map(|problem| ((*name).clone(), bounded_text(&problem))));
    }
    // A sync makes containers anew, and does not start them.
    programs.starts_once = site.starts_once(endpoint) && !state.is_installing_release(me);
    programs.freezes = state.freezes_jobs(endpoint);
    programs.keep_container_ids(place.programs());
    let steered = steer(place, order.permit, &programs, is_running, freshness).await;
    if let Some(failure) = order.failure.clone().or(steered.as_ref().err().map(ToString::to_string)) {
        let problem = bounded_text(&format!("cannot control it: {failure}"));
        problems.extend(jobs.iter().map(|(name, _)| ((*name).clone(), problem.clone())));
    }
    let is_guarded = steered.unwrap_or(true);
    let is_idle = !(had_permit
        || is_running
        || is_guarded
        || place.is_in_use()
        || matches!(order.permit, Permit::Run(_)));
    let freezes = place.freeze_marker().exists();
    (
        JobsSeen { serial: order.serial, is_idle, inherited: order.inherited, problems, runs, freezes },
        programs,
    )
}

/// Starts the guard, or stops what runs without one. Returns whether a guard runs.
async fn steer(
    place: &Place,
    permit: Permit,
    programs: &Programs,
    is_running: bool,
    freshness: Freshness,
) -> io::Result<bool> {
    place.set_programs(programs)?;
    if programs.is_empty() {
        // Nobody tells the end of the lease any more, so it would stop each `stead if-holder`.
        place::remove(&place.freeze_marker())?;
        return Ok(false);
    }
    let is_guarded = guard::is_running(place, freshness).await?;
    match permit {
        Permit::Run(_) if !is_guarded => guard::start(place).await?,
        Permit::Finish(_) | Permit::Stop if !is_guarded && is_running => programs.stop().await,
        // If that fails, the old guard goes on.
        Permit::Run(_) => _ = guard::replace_if_old(place).await,
        Permit::Finish(_) | Permit::Wait | Permit::Stop => {}
    }
    Ok(is_guarded)
}
