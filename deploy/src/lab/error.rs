//! Errors of the lab.

use super::place::LabHost;
use std::{io, path::PathBuf};

/// A failure of the lab itself, never of the product under test.
#[derive(Debug, thiserror::Error)]
pub enum LabError {
    #[error("cannot {step}: {source}")]
    System { step: &'static str, source: io::Error },
    #[error("the kernel refused to {step}: {source}")]
    Netlink { step: &'static str, source: rtnetlink::Error },
    #[error("the kernel did not answer within a second when asked to {step}")]
    NetlinkSilent { step: &'static str },
    #[error("the lab's links are not up after {waited_ms} ms: is this machine overloaded?")]
    NotReady { waited_ms: u128 },
    /// The process is not root and may not create a user namespace.
    #[error(
        "the lab needs root or a user namespace, and the kernel denied one ({source}). Run it with sudo, \
         or allow user namespaces with one of `sysctl kernel.unprivileged_userns_clone=1`, `sysctl \
         user.max_user_namespaces=10000`, `sysctl kernel.apparmor_restrict_unprivileged_userns=0`. A \
         container also needs a seccomp profile that allows unshare"
    )]
    UserNamespaceForbidden { source: io::Error },
    #[error("cannot enter a user namespace while other threads run: enter it at the start of main")]
    ThreadsRunning,
    #[error("a lab has 1 to {max} nodes, not {asked}")]
    TooManyNodes { asked: u8, max: u8 },
    #[error("{0} is not in this lab")]
    NoSuchPlace(LabHost),
    /// The limit comes from the size of a socket filter.
    #[error("a tap watches 1 to {max} addresses, not {asked}")]
    WatchedAddresses { asked: usize, max: usize },
    #[error("cannot start {program} (its log is {}): {source}", .log.display())]
    Start { program: String, log: PathBuf, source: io::Error },
    #[error("{program} is still running after {waited_ms} ms")]
    StillRuns { program: String, waited_ms: u128 },
    #[error("a thread of the lab panicked: {0}")]
    Panicked(&'static str),
}

impl LabError {
    /// For `map_err`. `step` completes "cannot …".
    pub(crate) fn system<E: Into<io::Error>>(step: &'static str) -> impl Fn(E) -> Self {
        move |source: E| Self::System { step, source: source.into() }
    }
}
