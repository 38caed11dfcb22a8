//! Changes of the data directory: shell scripts that run as PostgreSQL's user.
//!
//! They get `$DATA`, `$SIDE` and `$TEXT`, and find PostgreSQL's programs in `$PATH`.
//!
//! **Invariant.** One runs at a time, even if an earlier agent has left one behind. Data is replaced only by a
//! complete copy, and `$SIDE/damaged` exists whenever an interruption would leave the directory unusable.

use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;
use tokio::time::timeout;

use super::error::Error;
use crate::process_group::ProcessGroup;

/// Takes the lock, and runs the script in `$0`.
pub(super) const LOCKED: &str = r#"
umask 077
mkdir -p "$SIDE"
exec flock --verbose --timeout 1 --close "$SIDE/lock" sh -ec "$0""#;

/// Reads the password file from the standard input.
pub(super) const STORE_PASSWORD: &str =
    r#"cat > "$SIDE/password.new"; mv "$SIDE/password.new" "$SIDE/password""#;

pub(super) const START_READ_ONLY: &str = r#"touch "$DATA/standby.signal"; sync "$DATA""#;

/// The signal file comes first: without it, a copy with a foreign marker looks as if it was promoted by hand.
pub(super) const MARK: &str = r#"
cd "$DATA"
touch standby.signal
echo "$TEXT" > stead.epoch.new
sync stead.epoch.new
mv stead.epoch.new stead.epoch
sync ."#;

pub(super) const START: &str = r#"
pg_ctl start --silent --pgdata "$DATA" --log "$SIDE/log" --timeout 2 < /dev/null > /dev/null 2>&1 ||
    { grep -E 'FATAL|PANIC' "$SIDE/log" | tail -n 1 >&2; exit 1; }"#;

/// A rewind or a copy stops PostgreSQL, so this comes first.
pub(super) const LOG_IN: &str = r#"psql -XwqAt --dbname "$TEXT dbname=postgres" --command '' "#;

/// Both of the following take the primary's settings along, so they append this server's from the standard input.
pub(super) const REWIND: &str = r#"
touch "$SIDE/damaged"
sync "$SIDE"
pg_rewind --no-ensure-shutdown --target-pgdata "$DATA" --source-server "$TEXT dbname=postgres" < /dev/null
cat >> "$DATA/postgresql.auto.conf"
touch "$DATA/standby.signal"
sync "$DATA/postgresql.auto.conf" "$DATA"
rm "$SIDE/damaged"
sync "$SIDE""#;

/// `$KEEP` is not empty if the old data must be kept.
pub(super) const COPY: &str = r#"
cd "$SIDE"
rm -rf new old
trap 'rm -rf new' EXIT
pg_basebackup --no-password --dbname "$TEXT" --slot "$ROLE" --pgdata new --checkpoint fast --progress --no-manifest < /dev/null
cat >> new/postgresql.auto.conf
touch new/standby.signal
sync new/postgresql.auto.conf new
old=old
[ -z "$KEEP" ] || old=replaced-$(date -u +%Y%m%dT%H%M%SZ)
[ ! -e "$DATA" ] || mv -T "$DATA" "$old"
mv -T new "$DATA"
sync . "$DATA/.."
rm -rf damaged old
sync ."#;

pub(super) const RELEASE: &str = r#"rm -f "$DATA/standby.signal" "$SIDE/password"; sync "$DATA""#;

const LINE_BYTES_MAX: u64 = 1_024;

/// Runs a command to its end. It fails if it prints nothing for `silence_max`.
pub(super) async fn run(
    mut command: Command,
    input: &str,
    silence_max: Duration,
    mut on_percent: impl FnMut(u8),
) -> Result<(), Error> {
    let spawned =
        ProcessGroup::spawn(command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()));
    let program = command.as_std().get_program().to_string_lossy().into_owned();
    let mut running = spawned.map_err(|source| Error::Spawn { program, source })?;
    let (mut to_child, errors) = running.0.stdin.take().zip(running.0.stderr.take()).expect("both are pipes");
    // It fits into the pipe. A command that has ended shows that in its status.
    let _ = to_child.write_all(input.as_bytes()).await;
    drop(to_child);
    let (mut errors, mut line, mut message) = (BufReader::new(errors), Vec::new(), String::new());
    while timeout(silence_max, (&mut errors).take(LINE_BYTES_MAX).read_until(b'\n', &mut line))
        .await?
        .is_ok_and(|n| n > 0)
    {
        let text = String::from_utf8_lossy(&line).trim().to_owned();
        match percent(&text) {
            Some(percent) => on_percent(percent),
            None if text.is_empty() || message.contains("error:") => {}
            None => message = text,
        }
        line.clear();
    }
    match timeout(silence_max, running.wait()).await? {
        Ok(status) if status.success() => Ok(()),
        Ok(status) if message.is_empty() => Err(Error::Refused(status.to_string())),
        Ok(_) | Err(_) => Err(Error::Refused(message)),
    }
}

/// Reads a progress line of `pg_basebackup`.
fn percent(line: &str) -> Option<u8> {
    line.split_once(" kB (")?.1.split_once("%)")?.0.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn progress_is_passed_on_and_the_first_error_is_kept() {
        let mut command = Command::new("sh");
        command.args(["-c", "cat >&2; exit 1"]);
        let output =
            " 5/20 kB (25%), 0/1 tablespace\npg_basebackup: error: disk full\npg_basebackup: removing it\n";
        let mut percents = Vec::new();
        let result = run(command, output, Duration::from_secs(30), |percent| percents.push(percent)).await;
        assert_eq!(
            (result.unwrap_err().to_string().as_str(), percents),
            ("pg_basebackup: error: disk full", vec![25])
        );
    }
}
