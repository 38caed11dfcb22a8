//! Reads and writes site.toml, agent.toml and the context file.

pub mod agent_file;
pub mod context;
pub mod document;
pub(crate) mod file;
pub mod init;
pub mod site_file;
pub(crate) mod uplink;
