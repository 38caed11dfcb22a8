//! The site's TLS certificates: ordered by ACME, written for the application, and revoked after an isolation.
//!
//! Each certificate has two threads, so that an order that waits for DNS cannot delay a revocation:
//! `renewer.rs` and `revoker.rs`. `stead_proto::features::certificates` makes their decisions.
//!
//! **Invariant.** A certificate's key never leaves its server. No failure removes or damages the installed
//! files. A site without certificates costs no thread.

mod account;
mod acme;
#[cfg(target_os = "linux")]
mod certbot;
mod error;
mod files;
#[cfg(target_os = "linux")]
mod job;
mod order;
#[cfg(target_os = "linux")]
mod renewer;
#[cfg(target_os = "linux")]
mod revoker;
#[cfg(test)]
mod tests;
#[cfg(target_os = "linux")]
mod threads;
#[cfg(target_os = "linux")]
mod token;
pub mod trial;
mod x509;

#[cfg(target_os = "linux")]
pub(crate) use token::TokenUses;
pub use x509::Leaf;
#[cfg(target_os = "linux")]
pub(crate) use {job::Claims, threads::run};
