//! Local replacements for external services: provider APIs and name servers.

pub mod name_servers;
pub mod providers;
