//! Evidence against other nodes that this node observes itself.

pub(super) mod check_timer;
pub(super) mod equivocation;
pub(super) mod external_checks;
pub(super) mod findings;
pub(super) mod idle_holder;
pub(super) mod missing_reports;
pub(super) mod public_ports;
pub(super) mod self_reports;
