//! Code that several commands use.

pub(super) mod change;
pub(super) mod lookup;
pub(super) mod session;
