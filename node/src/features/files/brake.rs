//! What a server remembers of a held change and of operators' requests. `stead_proto::features::files::brake` decides what is held.

use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use stead_proto::features::files::brake::{self, FilesAnswer, FilesOrder, FilesRequest};
use stead_proto::id::NodeId;

use super::job::Job;
use crate::base::clock;
use crate::base::disk::read_json;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Remembered {
    pub(super) is_held: bool,
    pub(super) answer: Option<(u64, FilesAnswer)>,
    /// The inode and the time of birth that a SQLite database had at its last snapshot. Inodes alone are reused at once.
    pub(super) file: Option<(u64, u64)>,
}

pub(super) struct Brake {
    pub(super) now: Remembered,
    stored: Remembered,
    path: PathBuf,
}

impl Brake {
    pub(super) fn load(home: &Path) -> Self {
        let path = home.join("brake.json");
        let stored = read_json(&path).unwrap_or_default();
        Self { now: stored, stored, path }
    }

    pub(super) fn store(&mut self) -> io::Result<()> {
        if self.now != self.stored {
            crate::base::replace::private_file(&self.path, serde_json::to_vec(&self.now)?.as_slice())?;
            self.stored = self.now;
        }
        Ok(())
    }

    /// The request that waits for [`Self::answer`].
    pub(super) fn request(&mut self, job: &Job) -> Option<FilesRequest> {
        let request = self.open_request(job)?;
        if !request.is_valid(clock::unix_ms()) {
            self.answer(request, FilesAnswer::Expired);
            return None;
        }
        Some(request)
    }

    /// The same, also if it has expired since.
    pub(super) fn open_request(&self, job: &Job) -> Option<FilesRequest> {
        last_request(job).filter(|request| self.now.answer.is_none_or(|(index, _)| index != request.index))
    }

    pub(super) const fn answer(&mut self, request: FilesRequest, answer: FilesAnswer) {
        self.now.answer = Some((request.index, answer));
    }
}

/// Whether a change that looks like a mistake is held now.
pub(super) fn is_on(job: &Job) -> bool {
    let version = job.context.states.borrow().version;
    version >= brake::SINCE && !is_accepted(job, job.context.me)
}

/// Whether an operator has just accepted the changes of that server.
pub(super) fn is_accepted(job: &Job, node: NodeId) -> bool {
    last_request(job).is_some_and(|request| {
        request.order == FilesOrder::Accept(node) && request.is_valid(clock::unix_ms())
    })
}

/// The problem of a server that holds a change. `what` has happened there.
pub(super) fn held_text(job: &Job, what: &str) -> String {
    let name = &job.name;
    format!(
        "has {what}. The other servers keep their {name} as it was. `stead files reject {name}` undoes the change, and `stead files accept {name}` passes it on"
    )
}

fn last_request(job: &Job) -> Option<FilesRequest> {
    job.context.states.borrow().files.get(&job.name).copied()
}
