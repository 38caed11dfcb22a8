//! What several features read of this server: its file system, its logins, its containers, and the answer to `stead inspect`.

pub(crate) mod containers;
pub(crate) mod docker;
mod docker_events;
pub(crate) mod identity;
pub(crate) mod inspection;
pub(crate) mod listeners;
pub(crate) mod logins;
pub(crate) mod recent;
pub(crate) mod root;
pub(crate) mod scheduled;
pub(crate) mod sshd_journal;
pub(crate) mod stops;
pub(crate) mod units;
pub(crate) mod work;

pub use root::ROOT_VARIABLE;
pub(crate) use root::Root;
