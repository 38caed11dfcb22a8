//! Why a certificate could not be ordered, written or revoked.

use std::io;
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("cannot reach the CA: {0}")]
    Unreachable(String),
    #[error("the CA refuses ({kind}): {detail}")]
    Refused {
        status: u16,
        /// The last word of the problem's type (RFC 8555 §6.7), such as `rateLimited`.
        kind: String,
        detail: String,
        retry_after_s: u64,
    },
    #[error("the CA has rejected the order: {0}")]
    Invalid(String),
    #[error("the CA has not completed the order in time")]
    Late,
    #[error("the CA's answer has no valid {0}")]
    Malformed(&'static str),
    #[error("cannot publish the DNS challenge: {0}")]
    Dns(String),
    #[error("{0}")]
    Token(String),
    #[error("{}: {}", path.display(), crate::base::disk::explain(source))]
    File { path: PathBuf, source: io::Error },
    #[error("the group {0} is not in /etc/group: create it, or write its number")]
    Group(String),
    #[error("cannot create or use a key")]
    Key,
    #[error("the order was interrupted")]
    Cancelled,
}

impl Error {
    pub(super) fn file(path: impl AsRef<Path>) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::File { path: path.as_ref().into(), source }
    }

    pub(super) fn is(&self, problem: &str) -> bool {
        matches!(self, Self::Refused { kind, .. } if kind == problem)
    }

    /// Whether the same request would fail again.
    pub(super) fn is_final(&self) -> bool {
        matches!(
            self,
            Self::Invalid(_) | Self::Malformed(_) | Self::Key | Self::Refused { status: 400..429, .. }
        ) && !self.is("badNonce")
    }

    pub(super) const fn retry_after_s(&self) -> u64 {
        if let Self::Refused { retry_after_s, .. } = self { *retry_after_s } else { 0 }
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum ReloadError {
    #[error("cannot start the reload: {0}")]
    Start(#[source] io::Error),
    #[error("the reload failed: {0}")]
    Failed(String),
    #[error("the reload did not end in time")]
    Timeout,
}
