//! The guard: a transient unit that keeps the jobs of one endpoint running while the permit is valid. In a planned move,
//! it then waits for them to end.
//!
//! **Invariant.** However it ends, systemd runs [`stop`] afterwards. Its watchdog ends a guard that is frozen.

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use stead_proto::features::jobs::permits::{SUCCESSOR_WAITS, WATCHDOG};
use tokio::time::sleep;

use super::place::{Place, remove};
use super::programs::{self, Programs};
use super::start_once::StartOnce;
use super::{control, pause};
use crate::base::systemd::Systemd;
use crate::base::{clock, program};

const LOOK_EVERY: Duration = Duration::from_millis(100);
/// How often jobs that have stopped are started again.
const START_EVERY: Duration = Duration::from_secs(5);

/// The main process of the unit. `directory` is that of the endpoint.
///
/// # Errors
/// If it cannot write there.
pub async fn run(directory: &Path) -> io::Result<()> {
    let (place, mut systemd) = (Place(directory.into()), Systemd::of_this_process(clock::now()));
    systemd.ready();
    if !place.has_valid_permit() {
        return Ok(());
    }
    let watch = async {
        while place.has_valid_permit() && !place.programs().is_empty() {
            systemd.turned(clock::now());
            sleep(LOOK_EVERY).await;
        }
    };
    let keep_running = async {
        let (mut started, mut due) = (Programs::default(), Instant::now());
        let mut once = StartOnce::default();
        loop {
            let programs = place.programs();
            if !mark_if_ready(&place)? {
                (started, once) = Default::default();
            } else if programs.starts_once {
                once.step(&programs).await;
            } else if programs != started || Instant::now() >= due {
                once = StartOnce::default();
                programs.start().await;
                (started, due) = (programs, Instant::now() + START_EVERY);
            }
            sleep(LOOK_EVERY).await;
        }
    };
    let kept: io::Result<()> = tokio::select! {
        biased;
        () = watch => Ok(()),
        failure = keep_running => failure,
        // The jobs go on if this fails.
        Ok(()) = pause::serve(&place) => Ok(()),
    };
    pause::thaw(&place);
    kept?;
    remove(&place.marker())?;
    let watch = async {
        while place.may_finish() {
            systemd.turned(clock::now());
            sleep(LOOK_EVERY).await;
        }
    };
    let programs = place.programs();
    tokio::select! {
        biased;
        () = watch => Ok(()),
        () = programs.finish() => Ok(()),
    }
}

/// Stops the jobs after the guard has ended.
///
/// # Errors
/// If they could be started again, or a unit has not got its own timeout back.
pub async fn stop(directory: &Path) -> io::Result<()> {
    let place = Place(directory.into());
    pause::thaw(&place);
    // Another server may write to the mirrors before the next guard here.
    let removed = remove(&place.marker())
        .and(place.mirrors().iter().try_for_each(|mirror| remove(&place.ready_marker(mirror))));
    let programs = place.programs();
    programs.stop().await;
    removed.and(programs.restore_timeouts().await)
}

/// Returns whether jobs may start. Who takes a mirror away from them then waits until the marker is gone, so the last check follows it.
fn mark_if_ready(place: &Place) -> io::Result<bool> {
    if place.are_mirrors_ready() {
        if !place.marker().exists() {
            std::fs::write(place.marker(), "")?;
        }
        if place.are_mirrors_ready() {
            return Ok(true);
        }
    }
    remove(&place.marker()).map(|()| false)
}

pub(super) async fn is_running(place: &Place) -> io::Result<bool> {
    programs::are_running(&[unit(place)]).await
}

pub(super) async fn start(place: &Place) -> io::Result<()> {
    let (own, directory) = (program::own_path()?, place.0.display().to_string());
    let options = [
        format!("--unit={}", unit(place)),
        format!("--property=WatchdogSec={}ms", WATCHDOG.as_ms()),
        format!("--property=TimeoutStopSec={}ms", SUCCESSOR_WAITS.as_ms()),
        format!("--property=ExecStopPost={own} guard-jobs --stop {directory}"),
    ];
    let fixed = [
        "--description=Run the jobs of the holder",
        "--property=Type=notify",
        "--property=WatchdogSignal=SIGKILL",
        "--property=OOMScoreAdjust=-900",
        "--property=Nice=-10",
        "--collect",
        "--quiet",
        &own,
        "guard-jobs",
        &directory,
    ];
    control::run("systemd-run", options.iter().map(String::as_str).chain(fixed)).await.map(drop)
}

fn unit(place: &Place) -> String {
    format!("stead-jobs-{}.service", place.0.file_name().unwrap_or_default().display())
}
