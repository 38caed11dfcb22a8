//! The guard: a transient unit that keeps the jobs of one endpoint running while the permit is valid. In a planned move,
//! it then waits for them to end. Where the site asks for that, it freezes them when the lease ends.
//!
//! **Invariant.** However it ends, systemd runs [`stop`] afterwards. Its watchdog ends a guard that hangs. Only in a
//! restart of the unit do the jobs go on: the next guard takes them over within the watchdog's time, or systemd runs [`stop`] again.

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use stead_proto::features::jobs::permits::{FREEZE_WATCHDOG, SUCCESSOR_WAITS, WATCHDOG};
use stead_proto::time;
use tokio::time::{sleep, timeout};

use super::cgroups::{self, Freeze};
use super::place::{Place, remove};
use super::programs::Programs;
use super::start_once::StartOnce;
use super::{control, pause};
use crate::base::systemd::Systemd;
use crate::base::{clock, program};
use crate::host::recent::Freshness;
use crate::host::units::Unit;

const LOOK_EVERY: Duration = Duration::from_millis(100);
/// The same while visitors wait.
const LOOK_SOON: Duration = Duration::from_millis(10);
/// A mirror that is not ready by then needs so long that haste does not help.
const MIRRORS_READY_WITHIN: Duration = Duration::from_secs(2);
const RESTART_KNOWN_WITHIN: Duration = Duration::from_secs(2);
/// How often jobs that have stopped are started again.
const START_EVERY: Duration = Duration::from_secs(5);

/// Keeps systemd's watchdog quiet, and the jobs frozen while they must stand still.
struct Watch {
    systemd: Systemd,
    /// The end of the lease that the watchdog was last set for.
    lease_end: Option<time::Instant>,
    is_frozen: bool,
}

impl Watch {
    fn new() -> Self {
        Self { systemd: Systemd::of_this_process(clock::now()), lease_end: None, is_frozen: false }
    }

    async fn until(&mut self, place: &Place, is_over: impl Fn() -> bool) -> io::Result<()> {
        while !is_over() {
            self.look(place)?;
            next_look().await;
        }
        Ok(())
    }

    fn look(&mut self, place: &Place) -> io::Result<()> {
        let (now, lease_end) = (clock::now(), place.lease_end());
        if !place.freeze_marker().exists() {
            self.systemd.turned(now);
            // It may begin with that at any time. Other servers rely on it from then on, so it never ends it.
            if now < lease_end && should_freeze(place) {
                std::fs::write(place.freeze_marker(), "")?;
            }
        } else if lease_end <= now {
            // A job that was being started has a cgroup only at a later look.
            Freeze::WithoutLease.begin(place)?;
            self.systemd.set_watchdog(WATCHDOG);
            (self.is_frozen, self.lease_end) = (true, None);
        } else if self.lease_end.replace(lease_end) != Some(lease_end) {
            self.systemd.set_watchdog(lease_end.since(now).plus(FREEZE_WATCHDOG));
            if std::mem::take(&mut self.is_frozen) {
                Freeze::WithoutLease.end(place);
            }
        }
        Ok(())
    }
}

/// The main process of the unit. `directory` is that of the endpoint.
///
/// # Errors
/// If it cannot write there.
pub async fn run(directory: &Path) -> io::Result<()> {
    let (place, mut watch) = (Place(directory.into()), Watch::new());
    if should_freeze(&place) {
        std::fs::write(place.freeze_marker(), "")?;
    } else {
        remove(&place.freeze_marker())?;
    }
    remove(&place.kill_marker())?;
    // The agent looks for the freeze marker as soon as the unit has started.
    watch.systemd.ready();
    if !place.has_valid_permit() {
        return Ok(());
    }
    let keep_running = async {
        let (mut started, mut due) = (Programs::default(), Instant::now());
        let (mut once, begun) = (StartOnce::resume(&place)?, Instant::now());
        loop {
            let programs = place.programs();
            if place.must_stand_still() {
                once.finish_starts().await;
                remove(&place.marker())?;
            } else if !mark_if_ready(&place)? {
                once.finish_starts().await;
                remove(&place.marker())?;
                started = Programs::default();
                once = StartOnce::resume(&place)?;
                if begun.elapsed() < MIRRORS_READY_WITHIN {
                    sleep(LOOK_SOON).await;
                    continue;
                }
            } else if programs.starts_once {
                once.step(&place, &programs).await;
            } else if programs != started || Instant::now() >= due {
                once = StartOnce::default();
                programs.start().await;
                (started, due) = (programs, Instant::now() + START_EVERY);
            }
            tokio::select! {
                () = next_look() => {}
                () = once.one_has_started() => {}
            }
        }
    };
    let kept: io::Result<()> = tokio::select! {
        biased;
        ended = watch.until(&place, || !place.has_valid_permit() || place.programs().is_empty()) => ended,
        failure = keep_running => failure,
        // The jobs go on if this fails.
        Ok(()) = pause::serve(&place) => Ok(()),
    };
    Freeze::ForSnapshot.end(&place);
    kept?;
    remove(&place.marker())?;
    let programs = place.programs();
    tokio::select! {
        biased;
        ended = watch.until(&place, || !place.may_finish() || place.must_stand_still()) => ended,
        () = programs.finish() => Ok(()),
    }
}

/// Stops the jobs after the guard has ended.
///
/// # Errors
/// If they could be started again, or a unit has not got its own timeout back.
pub async fn stop(directory: &Path) -> io::Result<()> {
    let place = Place(directory.into());
    Freeze::ForSnapshot.end(&place);
    if is_restarting(&place).await && place.has_valid_permit() && !place.must_stand_still() {
        return Ok(());
    }
    // Another server may write to the mirrors before the next guard here.
    let removed = remove(&place.marker())
        .and(place.forget_started())
        .and(place.mirrors().iter().try_for_each(|mirror| remove(&place.ready_marker(mirror))));
    let programs = place.programs();
    let lease_ends = async {
        while !place.must_stand_still() {
            sleep(LOOK_EVERY).await;
        }
    };
    let stop_with_lease = async {
        Freeze::WithoutLease.end(&place);
        programs.stop().await;
    };
    tokio::select! {
        biased;
        () = lease_ends => {
            // They are killed in any case.
            let _ = std::fs::write(place.kill_marker(), "");
            let _ = Freeze::WithoutLease.begin(&place);
            programs.kill_frozen().await;
            Freeze::WithoutLease.end(&place);
            programs.stop().await;
        }
        () = stop_with_lease => {}
    }
    removed.and(programs.restore_timeouts().await)
}

/// Whether systemd is about to start the next guard, as after needrestart. A slow answer counts as no, because the lease may end meanwhile.
async fn is_restarting(place: &Place) -> bool {
    if !place.has_valid_permit() || place.must_stand_still() {
        return false;
    }
    let unit = unit(place);
    let question = control::run("systemctl", ["list-jobs", "--no-legend", "--full", "--", &unit]);
    let lease_ends = async {
        while !place.must_stand_still() {
            sleep(LOOK_SOON).await;
        }
    };
    tokio::select! {
        jobs = timeout(RESTART_KNOWN_WITHIN, question) => {
            matches!(jobs, Ok(Ok(jobs)) if jobs.split_whitespace().any(|word| word == "restart"))
        }
        () = lease_ends => false,
    }
}

/// All of the guard's loops wake at the same instants, because waking costs more than a look.
async fn next_look() {
    let now = Duration::from_nanos(clock::now().as_ns());
    let late = u64::try_from(now.as_nanos() % LOOK_EVERY.as_nanos()).expect("it is less than one pause");
    sleep(LOOK_EVERY.saturating_sub(Duration::from_nanos(late))).await;
}

fn should_freeze(place: &Place) -> bool {
    place.programs().freezes && cgroups::can_freeze()
}

/// Returns whether jobs may start. Who takes a mirror away from them then waits until the marker is gone, so the last check follows it.
fn mark_if_ready(place: &Place) -> io::Result<bool> {
    if !place.are_mirrors_ready() {
        return Ok(false);
    }
    if !place.marker().exists() {
        std::fs::write(place.marker(), "")?;
    }
    Ok(place.are_mirrors_ready())
}

pub(super) async fn is_running(place: &Place, freshness: Freshness) -> io::Result<bool> {
    Ok(Unit::of_transient(&unit(place), freshness).await?.is_running())
}

pub(super) fn seems_to_run(place: &Place) -> bool {
    Unit::seems_to_run(&unit(place))
}

/// Ends when one of these guards seems to have ended.
pub(super) async fn one_ends(places: &[Place]) {
    while places.iter().all(seems_to_run) {
        sleep(LOOK_SOON).await;
    }
}

pub(super) async fn start(place: &Place) -> io::Result<()> {
    let (own, directory) = (program::own_path()?, place.0.display().to_string());
    let options = [
        format!("--unit={}", unit(place)),
        format!("--property=WatchdogSec={}ms", WATCHDOG.as_ms()),
        format!("--property=TimeoutStartSec={}ms", WATCHDOG.as_ms()),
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

/// Replaces a guard of an earlier release, which would otherwise run until the next move. The jobs go on: systemd ends it by this program.
pub(super) async fn replace_if_old(place: &Place) -> io::Result<()> {
    let is_old = place.started().is_none() && place.marker().exists();
    if is_old && place.has_valid_permit() && !place.must_stand_still() {
        control::run("systemctl", ["try-restart", "--", &unit(place)]).await?;
    }
    Ok(())
}

fn unit(place: &Place) -> String {
    format!("stead-jobs-{}.service", place.0.file_name().unwrap_or_default().display())
}
