//! Changes of the data directory: shell scripts that run as PostgreSQL's user.
//!
//! They get `$DATA`, `$SIDE` and `$TEXT`, and find PostgreSQL's programs in `$PATH`.
//!
//! **Invariant.** One runs at a time, even if an earlier agent has left one behind. Data is replaced only by a
//! complete copy, and `$SIDE/damaged` exists whenever an interruption would leave the directory unusable.
//!
//! `sync` gets `-d`, because that of uutils would otherwise flush every file system.

/// Takes the lock, and runs the script in `$0`.
pub(super) const LOCKED: &str = r#"
umask 077
mkdir -p "$SIDE"
exec flock --verbose --timeout 1 --close "$SIDE/lock" sh -ec "$0""#;

/// Reads the password file from the standard input.
pub(super) const STORE_PASSWORD: &str =
    r#"cat > "$SIDE/password.new"; mv "$SIDE/password.new" "$SIDE/password""#;

pub(super) const START_READ_ONLY: &str = r#"touch "$DATA/standby.signal"; sync -d "$DATA""#;

/// The signal file comes first: without it, a copy with a foreign marker looks as if it was promoted by hand.
pub(super) const MARK: &str = r#"
cd "$DATA"
touch standby.signal
echo "$TEXT" > stead.epoch.new
sync -d stead.epoch.new
mv stead.epoch.new stead.epoch
sync -d ."#;

pub(super) const START: &str = r#"
pg_ctl start --silent --pgdata "$DATA" --log "$SIDE/log" --timeout 2 < /dev/null > /dev/null 2>&1 ||
    { grep -E 'FATAL|PANIC|DETAIL: +max_' "$SIDE/log" | tail -n 1 >&2; exit 1; }"#;

/// A rewind or a copy stops PostgreSQL, so this comes first.
pub(super) const LOG_IN: &str = r#"psql -XwqAt --dbname "$TEXT dbname=postgres" --command '' "#;

/// Both of the following take the primary's settings along, so they append this server's from the standard input.
pub(super) const REWIND: &str = r#"
touch "$SIDE/damaged"
sync -d "$SIDE"
pg_rewind --no-ensure-shutdown --target-pgdata "$DATA" --source-server "$TEXT dbname=postgres" < /dev/null
cat >> "$DATA/postgresql.auto.conf"
touch "$DATA/standby.signal"
sync -d "$DATA/postgresql.auto.conf" "$DATA"
rm "$SIDE/damaged"
sync -d "$SIDE""#;

/// `$KEEP` is not empty if the old data must be kept.
pub(super) const COPY: &str = r#"
cd "$SIDE"
rm -rf new old
trap 'rm -rf new' EXIT
pg_basebackup --no-password --dbname "$TEXT" --slot "$ROLE" --pgdata new --checkpoint fast --progress --no-manifest < /dev/null
cat >> new/postgresql.auto.conf
touch new/standby.signal
sync -d new/postgresql.auto.conf new
old=old
[ -z "$KEEP" ] || old=replaced-$(date -u +%Y%m%dT%H%M%SZ)
[ ! -e "$DATA" ] || mv -T "$DATA" "$old"
mv -T new "$DATA"
sync -d . "$DATA/.."
rm -rf damaged old
sync -d ."#;

pub(super) const RELEASE: &str = r#"rm -f "$DATA/standby.signal" "$SIDE/password"; sync -d "$DATA""#;

/// This and the next print `$TEXT` and a tar archive. They change nothing, and take no lock.
pub(super) const PRINT_BASE: &str = r#"
echo "$TEXT"
exec pg_basebackup --no-password --pgdata - --format tar --wal-method none --checkpoint fast --no-manifest"#;

/// The last segment changes meanwhile, which is status 1. One that is reused gets another name first.
pub(super) const PRINT_LOG: &str = r#"
echo "$TEXT"
cd "$DATA"
tar --create --warning=no-file-changed -- "$@" || [ $? = 1 ]
ls "$1" > /dev/null"#;
