//! The agent: the process that runs one node of the mesh.
//!
//! ```text
//!  QUIC ─ datagrams ─▶┐                                   ┌─▶ gate (BPF), lease records   same thread
//!  QUIC ─ reports ───▶│ loop:  Mesh::handle(now, event) ──┼─▶ datagrams, reports
//!  state, raft, ─────▶│        real-time thread           ├─▶ driver: addresses, announcements (thread)
//!  checks, operators  ┘        ▲                          └─▶ worker: consensus, holding page (runtime)
//!  sensors ─▶ flood monitor ───┴─▶ SYN limit, dead-man timer, SYN proxy (nft)             thread
//! ```
//!
//! **Invariant.** The lease thread shares no task, lock or queue with disk I/O, DNS lookups or health
//! checks.

mod admin;
mod assembly;
mod boot;
mod end;
mod endpoint;
mod error;
mod event_loop;
mod events;
mod flood;
pub(crate) mod helpers;
mod host_shutdown;
#[cfg(feature = "hostile")]
pub mod hostile;
mod inbox;
mod lease_thread;
mod own_node;
mod peers;
mod records_file;
pub mod simulated;
mod start;
mod start_features;
mod start_kernel;
mod stored;

pub use admin::socket::SOCKET_NAME;
pub use error::AgentError;
pub use event_loop::run::VERSION;

use crate::base::config::Config;

/// Rereads the configuration. Returns `None` if it is invalid.
pub type Reload = Box<dyn Fn() -> Option<Config> + Send>;

/// Runs the agent until SIGTERM or SIGINT, then releases its endpoints. After SIGUSR1 it first hands its databases over.
/// After SIGUSR2 it leaves the endpoints to the next agent. On SIGHUP it calls `reload` and applies the new peer addresses; other settings need a restart.
///
/// # Errors
/// [`AgentError`], which includes the remedy.
pub fn run(config: &Config, reload: Reload) -> Result<(), AgentError> {
    crate::base::sys::share_free_memory();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .thread_name("stead-worker")
        .enable_all()
        .build()
        .map_err(AgentError::Threads)?;
    let ended = runtime.block_on(start::run(config, reload));
    runtime.shutdown_timeout(std::time::Duration::from_secs(1));
    ended
}
