//! Whether the site, which an operator has signed, names a path that a server has reported.
//!
//! The holder may be hostile by the time that a standby is replaced, so root writes to no other path there.

use crate::features::certificates::directory_of;
use stead_proto::site::Site;
use stead_proto::site::values::{is_plain_path, is_within};

/// Whether the site has this directory as code or as data.
pub(super) fn names_directory(site: &Site, directory: &str) -> bool {
    let code = site.release.iter().flat_map(|release| &release.paths).map(String::as_str);
    code.chain(site.files.values().map(|spec| spec.directory())).any(|named| is_within(directory, named))
}

/// Whether `own` is the directory of a certificate of the site, and `live` one of certbot's that the release leaves out for it.
pub(super) fn names_stand_in(site: &Site, own: &str, live: &str) -> bool {
    let mut directories = site.certificates.iter().map(|(name, spec)| directory_of(name, spec));
    directories.any(|directory| directory == own)
        && is_plain_path(live)
        && live.rsplit('/').nth(1) == Some("live")
        && site.release.as_ref().is_some_and(|release| release.ignore.contains(live))
}
