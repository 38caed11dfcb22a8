//! Kernel state that stays in force while the agent is not running.
//!
//! - [`gate`]: the lease gate, which blocks an address when its lease expires.
//! - [`host_addresses`], [`reset_rule`]: the same for ports of the host's own addresses, which answer with a TCP reset.
//! - `divert`: the rules that give visitors to the forwarder instead.
//!
//! **Invariant.** Everything installed here outlives the agent and fails closed: it needs the agent to keep
//! an address open, never to close it.

pub(crate) mod bpffs;
pub(crate) mod divert;
mod error;
pub mod gate;
mod gate_bpf;
mod gate_config;
mod gate_nft;
pub mod host_addresses;
pub(crate) mod instance_lock;
pub(crate) mod nfnetlink;
pub(crate) mod nft;
mod owned_table;
pub mod reset_rule;
pub(crate) mod sock_diag;

// The paths of earlier releases.
#[doc(hidden)]
pub use {host_addresses as homes, reset_rule as refusal};

pub use error::KernelError;
pub use nft::Error as NftError;
