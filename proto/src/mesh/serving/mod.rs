//! Whether this node may serve an endpoint: its leases, and the checks that come before them.

pub(super) mod address_conflicts;
mod better_holder;
pub(super) mod forwarding;
pub(super) mod handover;
pub(super) mod lease_length;
pub(super) mod leases;
mod placement;
pub(super) mod records;
pub(super) mod rollback_check;
pub(super) mod shutdown;
mod since;
pub(super) mod tiebreak;
pub(super) mod token_server;
mod waiting_visitors;
