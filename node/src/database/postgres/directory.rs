//! PostgreSQL's data directory, as root sees it.
//!
//! **Invariant.** Root only reads here. All changes are made as PostgreSQL's user, in `scripts.rs`.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::process::Pid;
use stead_proto::database::{Data, Marker};
use stead_proto::id::{ClusterId, NodeId};
use tokio::process::Command;

use crate::database::disk::{Processes, read, read_text, without_database};
use crate::database::error::Error;
use crate::database::program::command_as;

pub(super) struct Directory {
    pub(super) data: PathBuf,
    /// `DATA.stead`, for what must not be copied to other servers.
    pub(super) side: PathBuf,
    pub(super) user: u32,
    pub(super) group: u32,
    cluster: ClusterId,
}

/// The content of `postmaster.pid`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Postmaster {
    pub(super) pid: Pid,
    pub(super) port: u16,
    pub(super) socket_dir: String,
    pub(super) is_ready: bool,
}

impl Directory {
    /// Programs will run as the owner of the parent directory. If `user` is given, or `data` belongs to a user
    /// other than root, it must be that user: otherwise a link could have programs run as somebody else.
    pub(super) fn at(data: &Path, user: Option<u32>, cluster: ClusterId) -> Result<Self, Error> {
        let user = user.or(fs::symlink_metadata(data).ok().map(|it| it.uid()).filter(|uid| *uid != 0));
        // A link is followed, so that new copies are made on the right disk.
        let data = data.canonicalize().unwrap_or_else(|_| data.into());
        let parent = data.parent().unwrap_or(&data);
        let owner = fs::metadata(parent)
            .ok()
            .filter(|it| it.uid() != 0 && user.is_none_or(|user| user == it.uid()))
            .ok_or_else(|| Error::Parent(parent.into()))?;
        if fs::metadata(&data).is_ok_and(|it| it.dev() != owner.dev()) {
            return Err(Error::MountPoint(data));
        }
        let side = data.with_added_extension("stead");
        Ok(Self { data, side, user: owner.uid(), group: owner.gid(), cluster })
    }

    pub(super) fn command(&self, program: &Path, programs: &Path) -> Command {
        command_as((self.user, self.group), program, programs)
    }

    pub(super) fn inspect(&self) -> Result<Data, Error> {
        if self.side.join("damaged").exists() {
            return Ok(Data::Damaged);
        }
        if let Some(system_id) =
            read(&self.data.join("global/pg_control")).and_then(|bytes| bytes.first_chunk().copied())
        {
            let starts_read_only = self.data.join("standby.signal").exists();
            return Ok(Data::Present {
                system_id: u64::from_ne_bytes(system_id),
                marker: self.marker(),
                starts_read_only,
            });
        }
        without_database(&self.data)
    }

    pub(super) fn marker_text(&self, marker: Marker) -> String {
        format!("{} {} {}", self.cluster, marker.epoch, marker.primary.0)
    }

    /// The epochs of another mesh mean nothing here.
    fn marker(&self) -> Option<Marker> {
        let text = read_text(&self.data.join("stead.epoch"))?;
        let (epoch, primary) = text.strip_prefix(&self.cluster.to_string())?.trim().split_once(' ')?;
        Some(Marker { epoch: epoch.parse().ok()?, primary: NodeId(primary.parse().ok()?) })
    }

    /// `None` if the file is missing, or left by a process that has ended.
    pub(super) fn postmaster(&self) -> Option<Postmaster> {
        let text = read_text(&self.data.join("postmaster.pid"))?;
        let line = |number: usize| text.lines().nth(number - 1).unwrap_or_default().trim();
        let pid = Pid::from_raw(line(1).parse().ok().filter(|pid| *pid > 0)?)
            .filter(|pid| self.processes().has(*pid))?;
        let port = line(4).parse().unwrap_or_default();
        Some(Postmaster { pid, port, socket_dir: line(5).into(), is_ready: line(8) == "ready" })
    }

    pub(super) fn processes(&self) -> Processes<'_> {
        Processes { data: &self.data, names: ["postgres", "postmaster"] }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_never_run_as_root_or_as_a_user_that_was_not_expected() {
        let parent = tempfile::tempdir().unwrap();
        let other = fs::metadata(parent.path()).unwrap().uid() + 1;
        for (data, user) in [(Path::new("/missing"), None), (&parent.path().join("main"), Some(other))] {
            assert!(
                matches!(Directory::at(data, user, ClusterId([0; 32])), Err(Error::Parent(_))),
                "{data:?}"
            );
        }
    }
}
