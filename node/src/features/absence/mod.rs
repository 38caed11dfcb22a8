//! This server's disks and data: what `stead away` asks about them, what the site does not account for, and whether a disk is full during an absence.

pub(crate) mod accounting;
pub(crate) mod disks;
pub(crate) mod full_disk;
pub(crate) mod stores;
