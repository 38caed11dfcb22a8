//! Starts the rehearsals of this standby. Each runs in a transient unit, because the agent's sandbox cannot make another one.
//!
//! **Invariant.** A takeover never waits for a rehearsal: the two share no file, port or lock. The rehearsal is stopped as soon as the holder
//! is not heard, so that it leaves processor and memory to the site.

use std::fs::File;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use stead_proto::admin::Status;
use stead_proto::features::release::{JobFault, RehearsalSeen};
use stead_proto::id::Digest;
use stead_proto::mesh::Observation;
use stead_proto::report::Report;
use stead_proto::roster::bounded_text;
use stead_proto::site::Site;
use stead_proto::state::State;
use tokio::process::Command;
use tokio::time::{Instant, sleep};

use super::store::Store;
use super::{Error, Server, system};
use crate::base::{clock, disk, program, seed};
use crate::features::context::POLL_EVERY;
use crate::log_events;

/// The unit that copies the data and compares the pages. The sandbox ends with it.
pub const UNIT: &str = "stead-rehearse.service";
const SANDBOX_DIRECTORY: &str = "/var/lib/stead-rehearsal";
const SEEN: &str = "rehearsals";
const ORDER: &str = "rehearsal";
const FAILURE: &str = "rehearsal-failure";
const JOB_FAULTS: &str = "rehearsal-job-faults";
const LOOK_EVERY: Duration = Duration::from_secs(2);
const RUN_WITHIN: Duration = Duration::from_secs(3 * 3_600);
/// For a standby on which something keeps changing the release.
const PAUSE_AFTER_OWN_CHANGE: Duration = Duration::from_secs(600);

/// What the agent asks for.
#[derive(Debug, Serialize, Deserialize)]
pub struct Order {
    pub site: Site,
    pub holder: String,
    pub holder_address: IpAddr,
    /// For the site to show its pages.
    pub patience_ms: u32,
}

impl Order {
    /// # Errors
    /// If the agent has left none in `directory`.
    pub fn read(directory: &Path) -> Result<Self, Error> {
        Store(directory.into())
            .read(ORDER)?
            .ok_or_else(|| Error::Told("the agent has ordered no rehearsal".into()))
    }

    /// Leaves the cause for the agent.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn fail(directory: &Path, why: &str) -> Result<(), Error> {
        Store(directory.into()).write(FAILURE, &why)
    }

    /// Tells the agent that the pages have worked, and what has gone wrong beside them.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn pass(directory: &Path, job_faults: &[JobFault]) -> Result<(), Error> {
        Store(directory.into()).write(JOB_FAULTS, &job_faults)
    }
}

pub(super) async fn run(server: &Server) {
    let (mut context, me) = (server.context.clone(), server.context.me);
    context.state_where(|state| state.site.rehearses() && state.has_release(me)).await;
    // An earlier agent or a loss of power may have left one.
    stop().await;
    let _ = program::output_of(&mut disk::remove_command([SANDBOX_DIRECTORY]), RUN_WITHIN).await;
    let stored = server.store.read(SEEN).ok().flatten().unwrap_or_default();
    let (mut seen, mut ended) = (RehearsalSeen { is_running: false, ..stored }, None);
    loop {
        context.publish(Observation::Rehearsal(Some(Box::new(seen.clone())))).await;
        let (status, fingerprint) = server.wait_until_due(&seen, ended).await;
        let running = RehearsalSeen { is_running: true, ..seen.clone() };
        context.publish(Observation::Rehearsal(Some(Box::new(running)))).await;
        let (begun, patience_ms) = (Instant::now(), seen.patience_ms(&status.state, fingerprint));
        let result = server.rehearse(&status, patience_ms).await;
        let is_same = server.scans.fresh().await.is_ok_and(|scan| scan.fingerprint == fingerprint);
        let Some(result) = result.filter(|_| is_same) else { continue };
        let result = result.map_err(|error| bounded_text(&error.to_string()));
        match &result {
            Err(why) => {
                tracing::warn!(event = %log_events::REHEARSAL_FAILED, %why, "the site would not work on this server")
            }
            Ok(job_faults) => {
                tracing::info!(event = %log_events::REHEARSAL_PASSED, took_ms = begun.elapsed().as_millis(), ?job_faults, "passed a rehearsal")
            }
        }
        seen.record(fingerprint, clock::unix_ms(), result);
        (seen.answered, ended) = (status.state.releases.rehearse, Some(Instant::now()));
        // A result that is lost costs one more rehearsal.
        let _ = server.store.write(SEEN, &seen);
    }
}

impl Server {
    /// Returns this server's view, and the fingerprint of its release.
    async fn wait_until_due(&self, seen: &RehearsalSeen, ended: Option<Instant>) -> (Box<Status>, Digest) {
        let (mut context, me) = (self.context.clone(), self.context.me);
        loop {
            sleep(LOOK_EVERY).await;
            let state = context.state_where(|state| state.rehearses(me)).await;
            let Some(Ok(last)) = self.scans.last() else { continue };
            if !seen.is_due(&state, last.fingerprint, clock::unix_ms()) {
                continue;
            }
            let status = context.fresh_status().await;
            let holder = holder_in(&status);
            let has_paused = ended.is_none_or(|at| at.elapsed() >= PAUSE_AFTER_OWN_CHANGE);
            let is_useful = holder.is_some_and(|holder| holder.release_change().is_none())
                && (has_paused || status.own.release_change().is_none());
            if status.state.obstacle_to_rehearsal(&status.own, holder).is_none()
                && (is_useful || seen.is_requested(&state))
                && let Ok(scan) = self.scans.fresh().await
                && seen.is_due(&state, scan.fingerprint, clock::unix_ms())
            {
                return (status, scan.fingerprint);
            }
        }
    }

    /// `None` if it was called off.
    async fn rehearse(&self, status: &Status, patience_ms: u32) -> Option<Result<Vec<JobFault>, Error>> {
        let (state, holder) = (&status.state, holder_in(status)?.from);
        let holder_address = state.signed_addresses(holder).into_iter().next()?;
        let order =
            Order { site: state.site.clone(), holder: state.name_of(holder), holder_address, patience_ms };
        let result = tokio::select! {
            ended = start(&self.store, &order) => Some(ended),
            objection = self.objection(state) => objection.map(Err),
        };
        stop().await;
        // The pages of a holder that has just failed are no reference.
        let now = self.context.fresh_status().await;
        result.filter(|result| {
            result.is_ok() || now.state.obstacle_to_rehearsal(&now.own, holder_in(&now)).is_none()
        })
    }

    /// Returns once the rehearsal has to end: with an error if that counts as its failure.
    async fn objection(&self, begun_with: &State) -> Option<Error> {
        loop {
            sleep(POLL_EVERY).await;
            let disk = File::open(Path::new(seed::DIRECTORY).with_file_name(""));
            if let Err(error) = disk.and_then(|disk| disk::ensure_room(&disk, 0)) {
                return Some(Error::Told(format!("there is no room for a copy of the data: {error}")));
            }
            let Some(status) = self.context.status().await else { continue };
            let is_served =
                holder_in(&status).is_some_and(|holder| holder.holds_any() && holder.from != self.context.me);
            if !is_served || status.state.is_syncing() || status.state.site_version != begun_with.site_version
            {
                return None;
            }
        }
    }
}

fn holder_in(status: &Status) -> Option<&Report> {
    let holder = status.state.release_reference()?;
    status.fresh_reports().into_iter().find(|report| report.from == holder)
}

async fn start(store: &Store, order: &Order) -> Result<Vec<JobFault>, Error> {
    store.remove(FAILURE)?;
    store.remove(JOB_FAULTS)?;
    store.write(ORDER, order)?;
    let mut command = Command::new("systemd-run");
    command.args(["--wait", "--quiet", "--collect", "--unit", UNIT, "--description=Rehearse the site"]);
    let tidy = format!(
        "ExecStopPost=/bin/sh -c 'systemctl stop stead-rehearsal; rm -rf --one-file-system {SANDBOX_DIRECTORY}'"
    );
    let deadline = format!("RuntimeMaxSec={}", RUN_WITHIN.as_secs());
    for property in [
        "Nice=10",
        "CPUWeight=10",
        "IOWeight=10",
        // This unit writes the copy, and each commit of a visitor waits for the same disk. A weight alone needs BFQ or io.cost.
        "IOWriteBandwidthMax=/var/lib 40M",
        "KillSignal=SIGKILL",
        "TimeoutStopSec=1h",
        &tidy,
        &deadline,
    ] {
        command.args(["--property", property]);
    }
    command.arg(program::own_path().map_err(Error::at("/proc/self/exe"))?).arg("run-rehearsal").arg(&store.0);
    let Err(error) = program::output_of(&mut command, 2 * RUN_WITHIN).await else {
        return store.read(JOB_FAULTS)?.ok_or_else(|| Error::Told("it has ended without a result".into()));
    };
    let unexplained =
        || format!("it was killed, or has taken too long. See `journalctl -u stead-rehearse`. {error}");
    Err(Error::Told(
        store.read(FAILURE)?.unwrap_or_else(|| unexplained().trim_end_matches([' ', '.']).into()),
    ))
}

/// It fails if none runs.
async fn stop() {
    let _ = system::run("systemctl", ["stop", "stead-rehearsal.service", UNIT]).await;
}
