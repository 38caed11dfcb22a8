//! What several features read of this server: its file system, its logins, and the answer to `stead inspect`.

pub(crate) mod inspection;
pub(crate) mod logins;
pub(crate) mod root;
mod scheduled;
mod sshd_journal;

pub use root::ROOT_VARIABLE;
pub(crate) use root::Root;
