//! Why an operation on PostgreSQL failed.

use std::io;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot run {program}: {source}. Is PostgreSQL installed there?")]
    Spawn { program: String, source: io::Error },
    /// What a program of PostgreSQL printed.
    #[error("{0}")]
    Refused(String),
    #[error("no answer in time")]
    Timeout,
    #[error("cannot read {}: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("{} must exist and belong to PostgreSQL's user, because new copies are made there", .0.display())]
    Parent(PathBuf),
    #[error("{} is a mount point, so it cannot be replaced; use a directory below it", .0.display())]
    MountPoint(PathBuf),
    #[error("stead needs PostgreSQL 13 or later, and found {0:?}")]
    Version(String),
    #[error("unexpected answer from PostgreSQL: {0}")]
    Answer(#[from] serde_json::Error),
    #[error("PostgreSQL does not run")]
    Stopped,
}

impl From<tokio::time::error::Elapsed> for Error {
    fn from(_: tokio::time::error::Elapsed) -> Self {
        Self::Timeout
    }
}
