//! The data that a new copy has replaced. It is kept for a while, because a hostile primary can make its copies fetch anything.
//!
//! **Invariant.** It never takes the room that the next copy needs. The oldest is the last to give way, so repeated copies do not
//! push out the data from before an attack.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use jiff::{SignedDuration, Timestamp};
use tokio::process::Command;

use super::program::{self, SLOW};
use crate::log_events;

const PREFIX: &str = "previous-";
const KEPT_PREFIX: &str = "replaced-";
const KEPT: SignedDuration = SignedDuration::from_hours(7 * 24);

/// Runs in `$SIDE`. `$TEXT` is the first name that is young enough. Only the oldest and the newest are kept.
const EXPIRE: &str = r#"
cd "$SIDE"
set -- $(ls -dr previous-*Z)
newest=$1
for old; do
    shift
    spare=$(($(df -Pk . | tail -n 1 | tr -s ' ' | cut -d ' ' -f 4) - $(du -sxk "$old" | cut -f 1) - 1048576))
    if [ "$old" \< "$TEXT" ] || [ $spare -lt 0 ] || { [ "$old" != "$newest" ] && [ $# != 0 ]; }; then
        find "$old" -xdev -depth -delete
    else
        rmdir "$old" 2> /dev/null || true
    fi
done"#;

/// The name for the data that a new copy replaces now. Data that `must_stay` is deleted only by the operator.
pub(super) fn name(must_stay: bool) -> String {
    name_at(if must_stay { KEPT_PREFIX } else { PREFIX }, Timestamp::now())
}

/// The data that was set aside last, and must stay.
pub(super) fn last_kept(side: &Path) -> Option<PathBuf> {
    let entries = std::fs::read_dir(side).ok()?.flatten();
    let kept =
        entries.filter(|entry| entry.file_name().as_encoded_bytes().starts_with(KEPT_PREFIX.as_bytes()));
    kept.map(|entry| entry.path()).max()
}

/// Makes `shell` delete the old data in `side`, which is the path as that shell sees it.
pub(super) fn expiry(mut shell: Command, side: impl AsRef<OsStr>) -> Command {
    shell.args(["-ec", EXPIRE]).env("SIDE", side);
    shell
}

/// Runs `script`, which is the [`expiry`] of the directory `side`, in the background. During an absence nothing is too old.
pub(super) fn expire(side: &Path, mut script: Command, is_absent: bool) {
    let mut entries = std::fs::read_dir(side).into_iter().flatten().flatten();
    if !entries.any(|entry| entry.file_name().as_encoded_bytes().starts_with(PREFIX.as_bytes())) {
        return;
    }
    script.env("TEXT", if is_absent { PREFIX.into() } else { name_at(PREFIX, Timestamp::now() - KEPT) });
    tokio::spawn(async move {
        if let Err(error) = program::run(script, "", SLOW, drop).await {
            tracing::warn!(event = %log_events::DATABASE_PROBLEM, %error, "cannot delete the previous data of a copy");
        }
    });
}

fn name_at(prefix: &str, time: Timestamp) -> String {
    format!("{prefix}{}", time.strftime("%Y%m%dT%H%M%SZ"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_and_the_newest_previous_data_stay_until_they_are_too_old() {
        let side = tempfile::tempdir().unwrap();
        for name in ["previous-1Z", "previous-3Z", "previous-4Z", "previous-5Z", "replaced-1Z"] {
            std::fs::create_dir_all(side.path().join(name).join("base")).unwrap();
        }
        let left_after = |first_kept: &str| {
            let mut shell = std::process::Command::new("sh");
            shell
                .args(["-ec", &format!("{EXPIRE}; echo *")])
                .env("SIDE", side.path())
                .env("TEXT", first_kept);
            String::from_utf8(shell.output().unwrap().stdout).unwrap()
        };
        assert_eq!(left_after(PREFIX), "previous-1Z previous-5Z replaced-1Z\n");
        assert_eq!(left_after("previous-2Z"), "previous-5Z replaced-1Z\n");
    }
}
