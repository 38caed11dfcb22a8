//! Local replacements for external services: provider APIs, name servers and a CA.

pub mod name_servers;
pub mod pebble;
pub mod providers;
