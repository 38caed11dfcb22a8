//! The security of this server: its firewall, the checks of its system files, and `stead inspect`.

pub(crate) mod firewall;
pub(crate) mod inspection;
pub(crate) mod integrity;
mod logins;
mod root;

pub use root::ROOT_VARIABLE;
pub(crate) use root::Root;
