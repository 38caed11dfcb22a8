//! Why an operation on a database failed.

use crate::base::program;
use std::io;
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0}. Is the database installed there?")]
    Start(#[source] program::Error),
    /// What a program of the database printed.
    #[error("{0}")]
    Refused(String),
    #[error("no answer in time")]
    Timeout,
    #[error("{}: {}", path.display(), crate::base::disk::explain(source))]
    File { path: PathBuf, source: io::Error },
    #[error("{} must exist and belong to PostgreSQL's user, because new copies are made there", .0.display())]
    Parent(PathBuf),
    #[error("{} is a mount point, so it cannot be replaced; use a directory below it", .0.display())]
    MountPoint(PathBuf),
    #[error("stead needs {needed}, and found {found:?}")]
    Version { needed: &'static str, found: String },
    #[error("unexpected answer from the database: {0}")]
    Answer(#[from] serde_json::Error),
    #[error("the database does not run")]
    Stopped,
}

impl Error {
    pub(super) fn at(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::File { path: path.into(), source }
    }
}

impl From<tokio::time::error::Elapsed> for Error {
    fn from(_: tokio::time::error::Elapsed) -> Self {
        Self::Timeout
    }
}

impl From<program::Error> for Error {
    fn from(error: program::Error) -> Self {
        match error {
            program::Error::Timeout { .. } => Self::Timeout,
            program::Error::Start { .. } | program::Error::Wait(_) => Self::Start(error),
        }
    }
}
