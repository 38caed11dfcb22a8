//! The security of this server: its firewall, the checks of its system files, its ports, and `stead inspect`.

pub(crate) mod firewall;
pub(crate) mod inspection;
pub(crate) mod integrity;
pub(crate) mod listening;
mod logins;
mod root;
mod sshd_journal;

pub use root::ROOT_VARIABLE;
pub(crate) use root::Root;
