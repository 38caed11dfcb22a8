//! Results of commands that change something, and the next steps.

use crate::json::Done;
use std::fmt::Write;

pub(crate) const FEW_VOTERS_WARNING: &str = "\nWith fewer than three voters, the loss of one server can take the site offline. Add a small third server with \
                   --witness.\n";

pub(crate) const SYSTEMD_HINT: &str =
    "   or, with the systemd unit:\n     touch /etc/stead/first-start && systemctl start stead\n";

/// The result of a committed operator command.
pub(crate) fn done(done: &Done) -> String {
    let mut text = done.text.clone();
    match done.index {
        Some(index) => drop(write!(text, " (stored as entry {index} in {} ms)", done.took_ms)),
        None => text.push_str(" (stored, although the answer was lost)"),
    }
    text.push('\n');
    if let Some(version) = done.site_version {
        let _ = writeln!(text, "The site is now at version {version}. To go back: `stead site rollback`.");
    }
    if done.carried_out == Some(false) {
        text.push_str("It is stored, but not carried out yet. `stead status` and `stead why ENDPOINT` show what is missing.\n");
    }
    text
}

pub(crate) fn short(cluster: &str) -> &str {
    cluster.get(..8).unwrap_or(cluster)
}
