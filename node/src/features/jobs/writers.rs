//! The jobs of an endpoint, for the thread of a mirror that they write to.

use std::io;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use stead_proto::features::jobs::spec::JobTarget;
use stead_proto::id::Name;
use tokio::time::{sleep, timeout};

use super::control::run;
use super::place::{self, Place};
use super::{cgroups, execs, pause};
use crate::host::containers::Inspected;

const STOP_WITHIN: Duration = Duration::from_secs(20);
const LOOK_EVERY: Duration = Duration::from_millis(100);

pub(crate) struct Writers {
    place: Place,
    /// Exists while the mirror is ready for them.
    marker: PathBuf,
}

impl Writers {
    pub(crate) fn new(run_dir: &Path, endpoint: &Name, mirror: &Name) -> Self {
        let place = Place::new(&place::root_beside(run_dir), endpoint.as_str());
        Self { marker: place.ready_marker(mirror.as_str()), place }
    }

    pub(crate) fn have_permit(&self) -> bool {
        self.place.has_valid_permit()
    }

    pub(crate) fn are_allowed(&self) -> bool {
        self.marker.exists()
    }

    /// It lasts until the guard ends, also across a restart of the agent.
    pub(crate) fn allow(&self) -> io::Result<()> {
        std::fs::write(&self.marker, "")
    }

    /// Those that run go on.
    pub(crate) fn forbid(&self) -> io::Result<()> {
        place::remove(&self.marker)
    }

    pub(crate) async fn are_running(&self) -> io::Result<bool> {
        self.place.programs().is_any_running().await
    }

    /// Afterwards none runs, and none starts.
    pub(crate) async fn stop(&self) -> io::Result<()> {
        self.forbid()?;
        let stop = async {
            while self.place.marker().exists()
                || self.place.is_in_use()
                || self.are_running().await.unwrap_or(true)
            {
                // Without a permit, the guard or the agent stops them, in their own time.
                if self.have_permit() && !self.place.marker().exists() {
                    self.place.programs().stop().await;
                }
                sleep(LOOK_EVERY).await;
            }
        };
        timeout(STOP_WITHIN, stop)
            .await
            .map_err(|_| io::Error::other("a job still runs here, or systemd or Docker does not answer"))
    }

    pub(crate) fn processes(&self) -> Vec<u32> {
        cgroups::processes(&self.place)
    }

    pub(crate) fn is_exec_starting(&self) -> bool {
        execs::is_starting(self.place.programs().container_ids())
    }

    /// They stand still until the result is dropped, but no longer than [`pause::PAUSE_MAX`].
    pub(crate) fn pause(&self) -> io::Result<UnixStream> {
        pause::request(&self.place)
    }
}

/// The files from which systemd or Compose makes a job.
pub(crate) async fn definition_files(target: &JobTarget) -> io::Result<Vec<PathBuf>> {
    Ok(match target {
        JobTarget::Unit(unit) => {
            let shown =
                run("systemctl", ["show", "--value", "--property=FragmentPath,DropInPaths", "--", unit])
                    .await?;
            shown.split_whitespace().filter(|word| word.starts_with('/')).map(PathBuf::from).collect()
        }
        JobTarget::Container(name) => {
            Inspected::find(name).await?.as_ref().map(Inspected::compose_files).unwrap_or_default()
        }
        JobTarget::Check => Vec::new(),
    })
}
