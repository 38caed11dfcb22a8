//! The stead agent: the I/O around stead-proto.
//!
//! Tasks here make no decisions. They turn input into events for [`stead_proto::mesh::Mesh`], and its effects
//! into system calls, datagrams and proposals. Start reading at [`agent`].

pub mod agent;
pub mod backup;
mod bulk;
pub mod certificates;
pub mod ciphers;
pub mod clock;
mod companion;
pub mod config;
pub mod consensus;
pub mod database;
mod disk;
mod files;
pub mod flood;
pub mod forwarder;
pub mod holding;
pub mod host;
pub mod identity;
pub mod kernel;
pub mod notify;
mod observe;
pub mod outside;
mod process_group;
mod providers;
mod seccomp;
mod secret_file;
pub mod service;
pub mod status_page;
pub mod storage;
pub mod sys;
pub mod transport;
mod upkeep;
pub mod vip;
pub mod web;

// Each module has a short path, whichever folder it is in.
use kernel::{instance_lock, nfnetlink, nft, sock_diag};
pub use observe::{log_events, metrics};
use providers::{api, aws, hetzner, vultr};
pub use providers::{dns, fence, floating, rdap, servers};
pub use upkeep::disks::FILE as DISKS_FILE;
pub use upkeep::missing_files::PART as MISSING_FILE_PART;

// The paths of earlier releases.
#[doc(hidden)]
pub use {
    flood::sensors as telemetry, flood::syn_limit as guard, flood::syn_proxy as shield,
    log_events as happening,
};
