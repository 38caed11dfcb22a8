//! The watch on this server's disks: how fast they fill, for `stead away`, and whether one is full during an absence.

pub(crate) mod disks;
pub(crate) mod full_disk;
