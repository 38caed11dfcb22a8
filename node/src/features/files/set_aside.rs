//! The notice about files that were set aside. They are kept until somebody deletes them, and nothing waits for that.

use std::fs::Metadata;

use jiff::Timestamp;
use stead_proto::id::Name;

/// For their archive. The names of the files follow.
pub(super) const TAR_ARGUMENTS: [&str; 3] = ["--create", "--sort=name", "--"];

/// `found` is about `place`. The time makes each notice a new one.
pub(super) fn notice(what: &str, name: &Name, place: &str, found: &Metadata) -> String {
    let time = found.modified().ok().and_then(|time| Timestamp::try_from(time).ok()).unwrap_or_default();
    format!(
        "has set aside {what} of {name} on {}: {place}. Delete that once you miss nothing",
        time.strftime("%F at %T UTC")
    )
}
