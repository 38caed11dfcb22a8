//! Whether a unit or a container runs, and if not, whether that is somebody's wish.
//!
//! A backup script stops the application, copies its files, and starts it again. Nobody is logged in, and no known tool runs in between.
//! The only sign is how the program has ended, which systemd and Docker both record.

use stead_proto::features::jobs::spec::JobTarget;

use super::containers::Inspected;
use super::docker;
use super::recent::Freshness;
use super::units::Unit;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    Runs,
    /// Somebody has stopped, paused or removed it, or has stopped Docker. One that has never been started looks the same.
    Stopped,
    /// Also while systemd waits to start it again.
    Crashed,
    /// systemd or Docker does not answer.
    Unknown,
}

/// Only a new answer shows a stop that is still under way.
pub(crate) async fn condition_of(target: &JobTarget, freshness: Freshness) -> Condition {
    match target {
        JobTarget::Unit(name) => {
            Unit::of(name, freshness).await.map_or(Condition::Unknown, |unit| of_unit(&unit))
        }
        JobTarget::Container(name) => match Inspected::find_with(name, freshness).await {
            Ok(Some(container)) if freshness == Freshness::New && container.is_stopping() => {
                Condition::Stopped
            }
            Ok(Some(container)) => of_container(&container),
            Ok(None) => Condition::Stopped,
            Err(_) if docker::is_stopped().await => Condition::Stopped,
            Err(_) => Condition::Unknown,
        },
        JobTarget::Check => Condition::Unknown,
    }
}

fn of_unit(unit: &Unit) -> Condition {
    if unit.is_active() {
        Condition::Runs
    } else if unit.is_stopped_in_order() {
        Condition::Stopped
    } else {
        Condition::Crashed
    }
}

fn of_container(container: &Inspected) -> Condition {
    match container.status() {
        "running" => Condition::Runs,
        "restarting" | "dead" => Condition::Crashed,
        _ if container.has_failed() => Condition::Crashed,
        _ => Condition::Stopped,
    }
}
