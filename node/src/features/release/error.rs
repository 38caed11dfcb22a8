//! Why a server cannot list, fetch or install a release.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use stead_proto::codec::CodecError;
use stead_proto::features::release::steps::Sheltered;
use stead_proto::limits::{RELEASE_BYTES_MAX, RELEASE_FILES_MAX, RELEASE_PATH_BYTES_MAX};

use crate::base::disk::explain;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{}: {}", path.display(), explain(source))]
    File { path: PathBuf, source: io::Error },
    #[error("{} has a link in its path. Write the real path in [release]", .0.display())]
    Link(PathBuf),
    #[error("{} is a database. Add it to `ignore` in [release]", .0.display())]
    Database(PathBuf),
    #[error(
        "it exceeds {RELEASE_FILES_MAX} files, {} GiB, or {RELEASE_PATH_BYTES_MAX} bytes in a path. Add caches and data to `ignore` in [release]",
        RELEASE_BYTES_MAX >> 30
    )]
    TooLarge,
    #[error("{program} fails ({complaint})")]
    Program { program: String, complaint: String },
    #[error("there is no account {0}")]
    Account(String),
    #[error("package {name} has version {here} instead of {wanted}. Give the servers the same distribution")]
    Package { name: String, here: String, wanted: String },
    #[error(
        "the release has changed meanwhile. Wait until the deployment has ended, or add what keeps changing to `ignore`"
    )]
    Changed,
    #[error("{node} does not send it ({why})")]
    Peer { node: String, why: String },
    #[error("the source has sent something else than what you have confirmed. Inspect it")]
    Foreign,
    #[error(
        "{0} needs your signature. Unless stead is being upgraded, the source has lied about that: inspect it"
    )]
    Unsigned(String),
    #[error("it has a change of its own, which stead does not overwrite by itself")]
    OwnChange,
    #[error("the listing is unreadable: {0}")]
    Codec(#[from] CodecError),
    #[error(transparent)]
    Sheltered(#[from] Sheltered),
    /// In the words of the installer, or of a verdict.
    #[error("{0}")]
    Told(String),
    #[error(transparent)]
    Scan(#[from] Arc<Error>),
    #[error("a thread has failed")]
    Crashed,
}

impl Error {
    pub(super) fn at(path: impl AsRef<Path>) -> impl FnOnce(io::Error) -> Self {
        move |source| match source.downcast::<Self>() {
            Ok(inner) => inner,
            Err(source) => Self::File { path: path.as_ref().into(), source },
        }
    }
}
