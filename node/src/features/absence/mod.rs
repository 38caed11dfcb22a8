//! This server's disks and data: what `stead away` asks about them, and whether a disk is full during an absence.

pub(crate) mod disks;
pub(crate) mod full_disk;
pub(crate) mod stores;
