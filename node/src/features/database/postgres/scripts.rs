//! Changes of the data directory: shell scripts that run as PostgreSQL's user.
//!
//! They get `$DATA`, `$SIDE` and `$TEXT`, and find PostgreSQL's programs in `$PATH`.
//!
//! **Invariant.** One runs at a time, even if an earlier agent has left one behind. Data is replaced only by a
//! complete copy, and `$SIDE/damaged` exists whenever an interruption would leave the directory unusable.
//!
//! They use only what BusyBox has too, for Alpine's images; `PRINT_LOG` needs GNU's tar. `sync` gets `-d`, because that of uutils
//! would otherwise flush every file system.

use std::path::PathBuf;

/// What [`for_psql`] prints if its script has succeeded.
pub(super) const DONE: &str = "done";

/// Takes the lock, and runs the script in `$0`.
pub(super) const LOCKED: &str = r#"
umask 077
mkdir -p "$SIDE"
exec 9> "$SIDE/lock"
flock -n 9 || { sleep 1; flock -n 9; } || { echo "an earlier operation still holds $SIDE/lock" >&2; exit 1; }
sh -ec "$0" 9>&-
exit"#;

/// Reads the password file from the standard input.
pub(super) const STORE_PASSWORD: &str =
    r#"cat > "$SIDE/password.new"; mv "$SIDE/password.new" "$SIDE/password""#;

/// The official image allows replication only from the container itself. `$TEXT` is the relay's address.
pub(super) const ALLOW_COPIES: &str = r#"
rule="host replication +stead_copy $TEXT/32 scram-sha-256 # stead"
grep -qxF "$rule" "$DATA/pg_hba.conf" || { printf '\n%s\n' "$rule" >> "$DATA/pg_hba.conf"; sync -d "$DATA/pg_hba.conf"; }"#;

pub(super) const START_READ_ONLY: &str =
    r#"touch "$DATA/standby.signal"; sync -d "$DATA"; rm -f "$DATA/recovery.signal""#;

/// Comes before [`MARK`] at a promotion, which deletes `standby.signal`. With only this file and no `restore_command`, PostgreSQL refuses
/// to start. So a disk image from that moment does not start writable.
pub(super) const GUARD: &str = r#"touch "$DATA/recovery.signal""#;

/// Comes after any other [`MARK`].
pub(super) const END_GUARD: &str = r#"
rm -f recovery.signal"#;

/// Comes instead on a primary that restarts writable. A newer cluster that has this port is its successor.
pub(super) const RESTART_WRITABLE: &str = r#"
sed -n 4p postmaster.pid > "$SIDE/port"
rm -f recovery.signal standby.signal
sync -d ."#;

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

/// Comes before each of the next two, which bring the primary's files of settings along. It saves this server's files. Then
/// `own_settings DIRECTORY` puts back every setting that runs a program, loads code, names a file or belongs to an extension, and the
/// rules for logins. It appends the standard input.
pub(super) const OWN_SETTINGS: &str = r#"
export own='^\s*(\w*(command|librar|file|director|path|include|provider|archive_|[.])|ssl)'
export safe="^\s*(unix_socket_directories\b|shared_preload_libraries\s*=\s*'?[a-z0-9_, ]*'?\s*(#.*)?\$)"
add_missing='for file; do
    [ ! -f "$file" ] || [ -e "$0/$file" ] || [ -L "$0/$file" ] || { mkdir -p "$0/${file%/*}"; cp "$file" "$0/$file"; }
done'
if [ ! -e "$SIDE/damaged" ]; then
    rm -rf "$SIDE/own"
    mkdir "$SIDE/own"
    [ ! -d "$DATA" ] || (cd "$DATA"; find . -name '*.conf' -exec sh -ec "$add_missing" "$SIDE/own" {} +)
    [ -e "$DATA/stead.epoch" ] || rm -f "$SIDE/own/pg_hba.conf" "$SIDE/own/pg_ident.conf"
fi
own_settings() (
    mkdir -p "$SIDE/own"
    cd "$1"
    find . -name '*.conf' ! -type d -exec sh -ec 'lines() { grep -aiE "$@" || [ $? = 1 ]; }; for file; do
        case $file in
        ./pg_hba.conf | ./pg_ident.conf) cat "$SIDE/own/$file" 2> /dev/null || cat "$file" ;;
        *)
            lines -v -e "$own" -e "^\$" "$file"
            lines -e "$safe" "$file"
            [ ! -e "$SIDE/own/$file" ] || lines -e "$own" "$SIDE/own/$file" | lines -v -e "$safe" ;;
        esac > "$SIDE/merged"
        [ ! -L "$file" ] || rm "$file"
        mv "$SIDE/merged" "$file"
        sync -d "$file"
    done' sh {} +
    (here=$PWD; cd "$SIDE/own"; find . -type f -exec sh -ec "$add_missing" "$here" {} +)
    cat >> postgresql.auto.conf
)"#;

pub(super) const REWIND: &str = r#"
touch "$SIDE/damaged"
sync -d "$SIDE"
pg_rewind --no-ensure-shutdown --target-pgdata "$DATA" --source-server "$TEXT dbname=postgres" < /dev/null
own_settings "$DATA"
touch "$DATA/standby.signal"
sync -d "$DATA/postgresql.auto.conf" "$DATA"
rm "$SIDE/damaged"
sync -d "$SIDE""#;

/// One of the next two follows. They give the old data the name `$KEEP`.
pub(super) const COPY: &str = r#"
cd "$SIDE"
rm -rf new old
trap 'rm -rf new' EXIT
pg_basebackup --no-password --dbname "$TEXT" --slot "$ROLE" --pgdata new --checkpoint fast --progress --no-manifest < /dev/null
own_settings new
touch new/standby.signal
sync -d new/postgresql.auto.conf new"#;

pub(super) const REPLACE: &str = r#"
[ ! -e "$DATA" ] || mv -T "$DATA" "$KEEP"
mv -T new "$DATA"
sync -d . "$DATA/.."
rm -f damaged
sync -d ."#;

/// For a data directory that is a mount point.
pub(super) const REPLACE_CONTENT: &str = r#"
move() { find "$1" -mindepth 1 -maxdepth 1 ! -name lost+found -exec sh -ec 'mv "$@" "$0"' "$2" {} +; sync -f "$2"; }
touch damaged
sync -d .
mkdir "$KEEP"
move "$DATA" "$SIDE/$KEEP"
move new "$DATA"
rm damaged
sync -d ."#;

pub(super) const RELEASE: &str = r#"
! grep -qs ' # stead$' "$DATA/pg_hba.conf" || sed -i '/ # stead$/d' "$DATA/pg_hba.conf"
rm -f "$DATA/recovery.signal" "$DATA/standby.signal" "$SIDE/password"
sync -d "$DATA""#;

/// This and the next print `$TEXT` and a tar archive. They change nothing, and take no lock.
pub(super) const PRINT_BASE: &str = r#"
echo "$TEXT"
pg_basebackup --no-password --pgdata - --format tar --wal-method none --checkpoint fast --no-manifest"#;

/// The last segment changes meanwhile, which is status 1. One that is reused gets another name first.
pub(super) const PRINT_LOG: &str = r#"
echo "$TEXT"
cd "$DATA"
tar --create --warning=no-file-changed -- "$@" || [ $? = 1 ]
ls "$1" > /dev/null"#;

/// The commands with which `psql` runs a script. It must not read its input.
pub(super) fn for_psql(script: &str, [data, side]: &[PathBuf; 2], text: &str) -> String {
    let (data, side) = (data.to_string_lossy(), side.to_string_lossy());
    let variables =
        [("LOCKED", LOCKED), ("SCRIPT", script), ("DATA", &data), ("SIDE", &side), ("TEXT", text)];
    let set = |(name, value): (&str, &str)| {
        format!("\\setenv {name} '{}'\n", value.replace('\\', r"\\").replace('\'', "''").replace('\n', r"\n"))
    };
    variables.map(set).concat() + &format!("\\! sh -ec \"$LOCKED\" \"$SCRIPT\" < /dev/null && echo {DONE}\n")
}
