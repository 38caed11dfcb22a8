//! The stead agent: the I/O around stead-proto.
//!
//! Tasks here make no decisions. They turn input into events for [`stead_proto::mesh::Mesh`], and its effects
//! into system calls, datagrams and proposals. Start reading at [`agent`].

pub mod agent;
pub mod base;
mod companion;
pub mod consensus;
mod earlier_paths;
pub mod features;
pub mod flood;
pub mod holding;
pub mod host;
pub mod kernel;
mod observe;
pub mod outside;
mod providers;
pub mod service;
pub mod storage;
pub mod transport;
pub mod vip;

// Each module has a short path, whichever folder it is in.
pub use agent::helpers::run as run_helper;
pub use features::absence::disks::FILE as DISKS_FILE;
pub use features::secret_files::PART as MISSING_FILE_PART;
use kernel::{instance_lock, nfnetlink, nft, sock_diag};
pub use observe::{log_events, metrics};
use providers::{api, aws, hetzner, vultr};
pub use providers::{dns, floating, rdap, servers};

#[doc(hidden)]
pub use earlier_paths::*;
