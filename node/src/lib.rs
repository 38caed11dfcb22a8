//! The stead agent: the I/O around stead-proto.
//!
//! Tasks here make no decisions. They turn input into events for [`stead_proto::mesh::Mesh`], and its effects
//! into system calls, datagrams and proposals. Start reading at [`agent`].
//!
//! On other systems than Linux, only what the operator's commands need is built.
#![cfg_attr(
    not(target_os = "linux"),
    allow(dead_code, unreachable_pub, unused_imports, reason = "the agent uses more of the shared modules")
)]

#[cfg(target_os = "linux")]
pub mod agent;
pub mod base;
#[cfg(target_os = "linux")]
mod companion;
#[cfg(target_os = "linux")]
pub mod consensus;
#[cfg(target_os = "linux")]
mod earlier_paths;
pub mod features;
#[cfg(target_os = "linux")]
pub mod flood;
#[cfg(target_os = "linux")]
pub mod holding;
#[cfg(target_os = "linux")]
pub mod host;
#[cfg(target_os = "linux")]
pub mod kernel;
mod observe;
pub mod outside;
mod providers;
#[cfg(target_os = "linux")]
pub mod service;
#[cfg(target_os = "linux")]
pub mod storage;
pub mod transport;
#[cfg(target_os = "linux")]
pub mod vip;

// Each module has a short path, whichever folder it is in.
#[cfg(target_os = "linux")]
pub use agent::helpers::run as run_helper;
#[cfg(target_os = "linux")]
pub use features::absence::disks::FILE as DISKS_FILE;
pub use features::secret_files::PART as MISSING_FILE_PART;
#[cfg(target_os = "linux")]
use kernel::{instance_lock, nfnetlink, nft, sock_diag};
pub use observe::{log_events, metrics};
use providers::{api, aws, hetzner, vultr};
pub use providers::{dns, floating, rdap, servers};

#[cfg(target_os = "linux")]
#[doc(hidden)]
pub use earlier_paths::*;
