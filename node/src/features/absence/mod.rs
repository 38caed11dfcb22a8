//! This server's disks and data: what `stead away` asks about them, what the site does not account for, and whether a disk is full.
//! Also whether an operator has logged in.

pub(crate) mod accounting;
pub(crate) mod disks;
pub(crate) mod full_disk;
pub(crate) mod logins;
pub(crate) mod stores;
