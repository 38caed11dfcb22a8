//! Deploys a mesh to real servers over the system's ssh.
//!
//! Each step is a function of a POSIX shell script, sent as one command. The operator's SSH agent, configuration, jump
//! hosts and sudo therefore work as usual, and the server needs only a shell.
//!
//! **Invariant.** Every step is idempotent, so a deployment can be interrupted at any point and run again.
//! Files are written atomically. A server's key is generated there, and only the public key is read.
//!
//! Deliberately absent: the mesh's genesis, site and operators. The CLI decides those.

pub mod accounts;
pub mod application;
pub mod apt_sources;
pub mod database_logins;
pub mod dependents;
pub mod export;
pub mod leaving;
pub mod pages;
pub mod program;
pub mod rehearsal;
pub mod restore;
pub mod restrictions;
mod script;
pub mod ssh;
pub mod standby;
pub mod steps;
pub mod supplies;
pub mod survey;

pub use program::Glibc;
pub use ssh::{Host, RemoteError, Ssh};
pub use survey::{Finding, Requirements, Survey};

/// The installed binary.
pub const PROGRAM: &str = "/usr/local/bin/stead";
/// The binary staged for an upgrade.
pub const PROGRAM_NEW: &str = "/usr/local/bin/stead.next";
/// The previous binary, kept for rollback.
pub const PROGRAM_BEFORE: &str = "/usr/local/bin/stead.before";
/// The agent's key and configuration.
pub const CONFIG_DIR: &str = "/etc/stead";
/// The agent's store.
pub const DATA_DIR: &str = "/var/lib/stead";
/// A marker file: the agent's next start is its first.
pub const FIRST_START: &str = "/etc/stead/first-start";
pub const UNIT: &str = "/etc/systemd/system/stead.service";
/// The unit staged for an upgrade.
pub const UNIT_NEW: &str = "/etc/systemd/system/stead.service.next";
/// The previous unit, kept for rollback.
pub const UNIT_BEFORE: &str = "/etc/systemd/system/stead.service.before";
pub const UNIT_TEXT: &str = include_str!("stead.service");
