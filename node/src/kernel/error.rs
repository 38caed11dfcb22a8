//! Why a BPF program, a table or a route could not be put into the kernel, or read there.

use aya::programs::ProgramError;
use std::io;
use std::path::PathBuf;

use super::{bpffs, nft};
use crate::vip::rtnl::RtnlError;

#[derive(Debug, thiserror::Error)]
pub enum KernelError {
    #[error(transparent)]
    Nft(#[from] nft::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Netlink(#[from] RtnlError),
    /// An error of `aya`, or of one of our maps.
    #[error("{}", bpffs::chain(.0.as_ref()))]
    Bpf(Box<dyn std::error::Error + Send + Sync>),
    /// The gate cannot guard an address.
    #[error(transparent)]
    Watch(Box<dyn std::error::Error + Send + Sync>),
    #[error("the kernel refuses the program: {0}")]
    Verifier(#[source] io::Error),
    #[error("there is no interface {0}")]
    NoInterface(String),
    #[error("{0} is not an Ethernet interface")]
    NotEthernet(String),
    #[error("no {0} in the object")]
    NotInObject(String),
    #[error("it is not attached")]
    NotAttached,
    #[error("/sys/fs/bpf cannot be used ({0})")]
    Bpffs(#[source] io::Error),
    #[error("cannot load the {what} ({})", bpffs::chain(source))]
    Load { what: &'static str, source: Box<aya::EbpfError> },
    #[error("cannot attach the {what} to {uplink} ({source})")]
    Attach { what: &'static str, uplink: String, source: Box<Self> },
    #[error("cannot remove an earlier tcx attachment ({0})")]
    Detach(#[source] io::Error),
    #[error("removing {}: {source}", directory.display())]
    Unpin { directory: PathBuf, source: io::Error },
    #[error("its counters cannot be read ({0})")]
    Counters(#[source] io::Error),
    #[error("cannot start the nft thread ({0})")]
    Thread(#[source] io::Error),
    #[error("cannot listen on {address}: {source}")]
    Listen { address: std::net::IpAddr, source: io::Error },
    #[error("cannot add its route: {0}")]
    Route(#[source] RtnlError),
    #[error("cannot add its firewall rules: {0}")]
    Rules(#[source] nft::Error),
}

/// The verifier's log helps only developers, so it is left out.
impl From<ProgramError> for KernelError {
    fn from(error: ProgramError) -> Self {
        let ProgramError::LoadError { io_error, verifier_log } = error else {
            return Self::Bpf(error.into());
        };
        tracing::debug!(%verifier_log, "the kernel's verifier refused a program");
        Self::Verifier(io_error)
    }
}

macro_rules! from_aya {
    ($($Error:ty),+) => {
        $(impl From<$Error> for KernelError {
            fn from(error: $Error) -> Self {
                Self::Bpf(error.into())
            }
        })+
    };
}

from_aya!(aya::maps::MapError, aya::pin::PinError, aya::programs::links::LinkError);
