//! Code that several commands use.

pub(crate) mod change;
pub(crate) mod inspections;
pub(crate) mod lookup;
pub(crate) mod moves;
pub(super) mod servers;
pub(crate) mod session;
pub(super) mod setup;
