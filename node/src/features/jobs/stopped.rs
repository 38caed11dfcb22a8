//! Whether somebody has stopped a job. Many deployments begin so, and change their first file only later.

use futures_util::future::join_all;
use stead_proto::features::jobs::spec::JobTarget;

use crate::host::containers::Inspected;
use crate::host::recent::Freshness;
use crate::host::units::Unit;

/// A job that has crashed does not count, nor one about which systemd or Docker does not answer.
pub(crate) async fn has_stopped_job(jobs: &[JobTarget]) -> bool {
    join_all(jobs.iter().map(is_stopped)).await.contains(&true)
}

async fn is_stopped(job: &JobTarget) -> bool {
    match job {
        JobTarget::Unit(name) => Unit::of(name, Freshness::New)
            .await
            .is_ok_and(|unit| matches!(unit.state(), "inactive" | "deactivating")),
        JobTarget::Container(name) => Inspected::of(name)
            .await
            .is_ok_and(|container| container.status() == "exited" && !container.has_failed()),
        JobTarget::Check => false,
    }
}
