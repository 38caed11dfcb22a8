//! Code that several commands use.

pub(super) mod change;
pub(super) mod firewall_trial;
pub(super) mod inspections;
pub(super) mod lookup;
pub(super) mod servers;
pub(super) mod session;
