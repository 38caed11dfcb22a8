//! Tells the core what somebody has stopped on the holder: a job, or the web server. The site then waits as for any work.
//!
//! **Invariant.** Only what has run here counts. A new holder that cannot start something must not wait for an operator.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use stead_proto::features::jobs::spec::JobTarget;
use stead_proto::id::Name;
use stead_proto::mesh::Observation;
use stead_proto::site::Site;

use super::place::{self, Place};
use super::programs;
use crate::features::Context;
use crate::host::recent::Freshness;
use crate::host::stops::{Condition, condition_of};

const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Many deployments begin so, and change their first file only later. A job that has crashed does not count.
pub(crate) async fn has_stopped_job(jobs: &[JobTarget]) -> bool {
    join_all(jobs.iter().map(|job| condition_of(job, Freshness::New))).await.contains(&Condition::Stopped)
}

/// Stops a store. The holder starts it again, unlike one that the operator has stopped.
pub(crate) async fn stop_for_now(store: &JobTarget) {
    programs::stop_store(store).await;
    place::ask_for_start(store.name());
}

pub(super) async fn watch(mut context: Context, root: &Path) {
    let (mut published, mut have_run) = (BTreeSet::new(), BTreeSet::new());
    loop {
        let state =
            context.state_where(|state| !state.site.placement.is_empty() || !published.is_empty()).await;
        let mut watched = Vec::new();
        for endpoint in state.site.placement.keys() {
            let place = Place::new(root, endpoint.as_str());
            if place.has_valid_permit() {
                watched.extend(started_jobs(&state.site, endpoint, &place, &mut have_run));
                watched.extend(other_units(&state.site, endpoint));
            }
        }
        have_run.retain(|name| watched.iter().any(|target| target.name() == name));
        let conditions = join_all(watched.iter().map(|target| condition_of(target, Freshness::Recent))).await;
        let mut stopped = BTreeSet::new();
        for (target, condition) in watched.iter().zip(conditions) {
            let name = target.name().to_owned();
            match condition {
                Condition::Runs => _ = have_run.insert(name),
                Condition::Stopped if have_run.contains(&name) => _ = stopped.insert(name),
                Condition::Stopped | Condition::Crashed | Condition::Unknown => {}
            }
        }
        if stopped != published {
            context.publish(Observation::Stopped(stopped.clone())).await;
            published = stopped;
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// The guard knows which have run, also before this agent started. Timers and sockets serve nobody, and each question about one would
/// start a program.
fn started_jobs(
    site: &Site,
    endpoint: &Name,
    place: &Place,
    have_run: &mut BTreeSet<String>,
) -> Vec<JobTarget> {
    let started = place.started().unwrap_or_default();
    let is_program =
        |job: &&JobTarget| matches!(job, JobTarget::Container(_)) || job.name().ends_with(".service");
    let jobs = site.jobs_of(endpoint).map(|(_, job)| job).filter(is_program);
    let jobs = Vec::from_iter(jobs.filter(|job| started.contains(job.name())).cloned());
    have_run.extend(started);
    jobs
}

/// What the agent would restart for the endpoint, such as the web server.
fn other_units(site: &Site, endpoint: &Name) -> Vec<JobTarget> {
    let spec = site.endpoints.get(endpoint).filter(|_| site.starts_once(endpoint));
    spec.into_iter().flat_map(|spec| site.restarted_units(spec)).collect()
}
