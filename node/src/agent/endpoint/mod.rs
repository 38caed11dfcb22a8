//! Serves an endpoint: the gate, the address, routing by a provider, the holding page.

pub(super) mod address_conflicts;
pub(super) mod addresses;
pub(super) mod driver;
pub(super) mod driver_queue;
pub(super) mod exec;
pub(super) mod forwarding;
pub(super) mod gate_control;
pub(super) mod holding_pages;
pub(super) mod link_changes;
pub(super) mod new_ports;
pub(super) mod own_addresses;
pub(super) mod routing;
