//! Why a step of a backup failed.

use crate::base::program;
use std::io;
use std::path::{Path, PathBuf};
use stead_proto::features::files::standstill::Age;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0}. Is it installed?")]
    Start(#[source] program::Error),
    /// What a program printed, or a peer answered.
    #[error("{0}")]
    Refused(String),
    #[error("no dump from {from}: {why}")]
    Source {
        from: String,
        why: String,
        /// Whether a part of the dump had arrived.
        has_begun: bool,
    },
    #[error("{0} has stopped answering. Check that it is up")]
    SourceLost(String),
    #[error("no dump from {from}: its copy stands still. `stead status` says why")]
    Outdated { from: String, age: Age },
    #[error("{}: {}", path.display(), crate::base::disk::explain(source))]
    File { path: PathBuf, source: io::Error },
    #[error("{} must be readable only by its owner: run `chmod 600` on it", .0.display())]
    OpenSecret(PathBuf),
    #[error("{} must belong to root, and be writable only by root", .0.display())]
    OpenDirectory(PathBuf),
    #[error("less than 1 GiB or 10,000 inodes are free in {}. Make room, or choose another `directory`", .0.display())]
    DiskFull(PathBuf),
    #[error("{0} was too slow, and was stopped")]
    TooSlow(&'static str),
    #[error("unexpected answer from restic: {0}. stead needs restic 0.14 or later")]
    Answer(#[from] serde_json::Error),
    #[error("cannot pass the dump on: {0}")]
    Pipe(#[from] io::Error),
}

impl Error {
    pub(super) fn at(path: impl AsRef<Path>) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::File { path: path.as_ref().into(), source }
    }
}
