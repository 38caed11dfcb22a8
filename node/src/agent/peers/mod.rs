//! Peers: their addresses, their access, and requests to them.

pub(super) mod carrier;
pub(super) mod isolation_firewall;
pub(super) mod leadership;
pub(super) mod peer_addresses;
pub(super) mod recovery_notifier;
pub(super) mod rpc;
pub(super) mod state_sync;
