//! Finds the jobs that have failed, or had to be killed, when a move started or stopped them. The site may well have come up, while each
//! worker hangs on its first task.
//!
//! One look tells both, once the jobs have ended: systemd and Docker keep the result of the last run.
//!
//! **Invariant.** A failure is reported until a later move has started and stopped that job well on this server, also after a reboot.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use stead_proto::features::jobs::permits::Permit;
use stead_proto::features::jobs::spec::JobTarget;
use stead_proto::id::Name;
use stead_proto::roster::bounded_text;
use stead_proto::site::Site;

use super::place::{Place, remove};
use crate::base::disk::read_json;
use crate::base::replace;
use crate::host::containers::Inspected;
use crate::host::recent::Freshness;
use crate::host::units::Unit;

const FILE: &str = "failed-jobs.json";
/// A job that ends by itself after so long has not failed because of the move.
const START_MAX: Duration = Duration::from_secs(300);

pub(super) struct Failures {
    file: PathBuf,
    /// By service.
    all: BTreeMap<Name, String>,
    /// By endpoint: since when its jobs may run, until they have been looked at.
    running_since: BTreeMap<Name, Instant>,
}

struct Failure {
    why: String,
    was_told_to_stop: bool,
}

impl Failures {
    pub(super) fn load(data_dir: &Path) -> Self {
        let file = data_dir.join(FILE);
        Self { all: read_json(&file).unwrap_or_default(), file, running_since: BTreeMap::new() }
    }

    pub(super) const fn all(&self) -> &BTreeMap<Name, String> {
        &self.all
    }

    pub(super) fn note_permit(&mut self, endpoint: &Name, permit: Permit, place: &Place) {
        if matches!(permit, Permit::Run(_)) && !self.running_since.contains_key(endpoint) {
            // After a restart of the agent, the jobs have run for as long as their guard.
            let guarded_at = place.marker().metadata().and_then(|marker| marker.modified());
            let age = guarded_at.ok().and_then(|at| at.elapsed().ok()).unwrap_or_default();
            self.running_since
                .insert(endpoint.clone(), Instant::now().checked_sub(age).unwrap_or_else(Instant::now));
        }
    }

    /// For an endpoint of which no job runs.
    pub(super) async fn look_after_stop(&mut self, site: &Site, endpoint: &Name, place: &Place) {
        let Some(since) = self.running_since.remove(endpoint) else { return };
        // Without a lease, jobs are killed on purpose.
        if place.kill_marker().exists() {
            let _ = remove(&place.kill_marker());
            return;
        }
        let before = self.all.clone();
        self.all.retain(|service, _| site.services.contains_key(service));
        for (service, job) in site.jobs_of(endpoint) {
            match failure_of(job).await {
                Ok(None) => _ = self.all.remove(service),
                Ok(Some(failure)) if failure.was_told_to_stop || since.elapsed() < START_MAX => {
                    tracing::warn!(%service, why = failure.why, "a job has failed in a move");
                    self.all.insert(service.clone(), bounded_text(&failure.why));
                }
                Ok(Some(_)) | Err(_) => {}
            }
        }
        if self.all != before {
            self.save().await;
        }
    }

    async fn save(&self) {
        let (file, json) = (self.file.clone(), serde_json::to_vec(&self.all).unwrap_or_default());
        let saved = tokio::task::spawn_blocking(move || replace::private_file(&file, json.as_slice())).await;
        if let Ok(Err(error)) = saved {
            tracing::warn!(%error, "cannot record which jobs have failed in a move: the next agent will not know");
        }
    }
}

async fn failure_of(job: &JobTarget) -> std::io::Result<Option<Failure>> {
    Ok(match job {
        JobTarget::Unit(name) => {
            let unit = Unit::of(name, Freshness::New).await?;
            unit.failure().map(|why| Failure { why, was_told_to_stop: unit.was_told_to_stop() })
        }
        JobTarget::Container(name) => {
            let container = Inspected::of(name).await?;
            container.failure().map(|why| Failure { why, was_told_to_stop: !container.has_failed() })
        }
        JobTarget::Check => None,
    })
}
