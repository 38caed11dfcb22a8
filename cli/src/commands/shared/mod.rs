//! Code that several commands use.

pub(crate) mod change;
pub(crate) mod inspections;
pub(crate) mod lookup;
pub(super) mod servers;
pub(crate) mod session;
