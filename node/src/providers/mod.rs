//! Clients for the APIs of hosting providers and DNS services.

pub(crate) mod api;
pub(crate) mod aws;
pub mod dns;
pub(crate) mod exchange;
pub mod floating;
pub(crate) mod hetzner;
pub mod rdap;
pub mod servers;
pub(crate) mod vultr;
