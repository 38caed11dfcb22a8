//! Why a step of a rebuild failed.

use std::io;
use std::path::{Path, PathBuf};

use crate::api::Failure;
use crate::service::CommandError;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("the site has no [rebuild]")]
    NoPolicy,
    #[error(transparent)]
    Ticket(#[from] stead_proto::codec::CodecError),
    #[error(transparent)]
    Provider(#[from] Failure),
    #[error(transparent)]
    Command(#[from] CommandError),
    #[error("{}: {source}", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("the server that has the secrets is gone")]
    NoBuilder,
    #[error("cannot get the secrets from {builder}: {why}")]
    Unavailable { builder: String, why: String },
    #[error("unexpected answer to the request for secrets")]
    Answer,
    #[error("only the new server of a rebuild may ask its builder for secrets")]
    Stranger,
    #[error("{}: keep at most {files_max} files of {bytes_max} bytes here, with plain names", path.display())]
    TooManySecrets { path: PathBuf, files_max: usize, bytes_max: u64 },
    #[error("{0:?} is not the name of a secret")]
    SecretName(String),
    #[error(transparent)]
    Crashed(#[from] tokio::task::JoinError),
}

impl Error {
    pub(super) fn at(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::File { path: path.into(), source }
    }
}
