//! The *seed*: the code and data that a rehearsal has brought to the standby. The first sync and the first snapshot of each mirror read
//! from it, so that nothing travels twice. `stead protect` makes it, and removes it.
//!
//! **Invariant.** It only saves time. The rehearsed application may have written to it, so bytes count only if they have the wanted hash.

/// Each file lies below it under its whole path.
pub const DIRECTORY: &str = "/var/lib/stead-seed";
