//! Models of what runs beside a core on a server. `cores` and `three_weeks` step them a few times a second.

pub(crate) mod database;
pub(crate) mod dns;
pub(crate) mod forwarder;
pub(crate) mod site;
pub(crate) mod view;

/// As often as a keeper looks at its database.
pub const TICK_MS: u64 = 200;
