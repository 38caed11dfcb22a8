# Brings a site back from its offsite backup, onto this server. The caller runs one of these functions.
#
# Those that read the place get its secrets on standard input, as assignments for this shell. $SFTP_OPTION names files in $keys.

keys=/run/stead-restore
# While it exists, the server has nothing but an unfinished restore.
marker=/var/lib/stead-restore
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1

print_if_unfinished() {
    [ ! -e "$marker" ] || echo yes
}

# An earlier run may have made containers from another set.
begin() {
    touch "$marker" && stop_units cron || exit
    ! command -v docker > /dev/null || docker ps --all --quiet | xargs --no-run-if-empty docker rm --force > /dev/null
}

finish() {
    systemctl start cron 2> /dev/null
    sync
    rm -f "$marker"
}

# Usage: expect_docker_root DIRECTORY
expect_docker_root() {
    [ "$(docker info --format '{{.DockerRootDir}}')" = "$1" ] || { echo "give Docker the data-root $1, as on the lost server" >&2; exit 1; }
}

# Usage: open_ufw RULE…
open_ufw() {
    for rule; do ufw allow "$rule" > /dev/null || exit; done
}

# A step of an interrupted run goes on without its caller, and may unpack another set. So this waits for it.
open_place() {
    secrets=$(cat)
    exec 9> "$keys.lock" && flock 9 || exit
    trap 'rm -rf "$keys"' EXIT
    trap exit HUP PIPE TERM
    rm -rf "$keys"
    install -d -m 700 "$keys"
    (umask 077; eval "$secrets"; printf '%s\n' "${SSH_KEY:-}" > "$keys/key")
}

# Usage: place [COMMAND…] restic ARGUMENT…
place() (
    set -a
    eval "$secrets"
    unset SSH_KEY
    exec "$@" --no-lock --no-cache ${SFTP_OPTION:+"$SFTP_OPTION"} < /dev/null
)

# Usage: with_part ID FILE COMMAND…. Gives the command that file of a snapshot, and fails if either fails.
with_part() {
    open_place
    id=$1 file=$2
    shift 2
    { place restic dump "$id" "$file" || touch "$keys/failed"; } | { ("$@") || exit; cat > /dev/null; } || exit
    [ ! -e "$keys/failed" ]
}

# restic repeats a request with a wrong key for a quarter of an hour.
print_sets() {
    open_place
    place timeout 40 restic cat config > /dev/null && place restic snapshots --json --tag set
}

# Usage: make_locales NAME…. A database needs those that it had.
make_locales() {
    for name; do
        case $name in *_*.*) ;; *) continue ;; esac
        ! locale -a | grep -qxF -- "$name" || continue
        [ -d /usr/share/i18n/locales ] || install_packages locales || exit
        line=$(grep -Eim 1 "^${name%%.*}([.]UTF-8)? UTF-8\$" /usr/share/i18n/SUPPORTED) || continue
        echo "$line" >> /etc/locale.gen
        is_new=1
    done
    [ -z "${is_new:-}" ] || locale-gen > /dev/null
}

# Usage: unpack_code PATH…. It replaces what the packages have put there.
unpack_code() {
    rm -rf --one-file-system -- "$@"
    tar --extract --directory / --ignore-zeros --acls --xattrs --xattrs-include='*' --keep-directory-symlink
}

# Whoever has written the code may have put a link in the place of a directory.
enter() {
    [ "$(realpath -e -- "$1")" = "$1" ] || { echo "$1 is missing, or has a link in its path" >&2; exit 1; }
    cd -- "$1" || exit
}

# Usage: unpack_mirror DIRECTORY [--numeric-owner]
unpack_mirror() {
    enter "$1"
    shift
    find . -xdev -mindepth 1 -delete && tar --extract --acls --xattrs --xattrs-include='user.*' "$@"
}

# Usage: unpack_directory DIRECTORY. All in it belongs to its owner, as when stead copies it.
unpack_directory() {
    enter "$1"
    owner=$(stat -c %u:%g .)
    find . -xdev -mindepth 1 -delete && tar --extract --no-same-owner --no-overwrite-dir && chown -R -h -- "$owner" .
}

# Usage: unpack_sqlite FILE. Its archive may have any mode.
unpack_sqlite() {
    enter "${1%/*}"
    rm -f -- "$1" "$1-wal" "$1-shm" "$1-journal"
    umask 007
    tar --extract --to-stdout | dd of="$1" conv=excl,fsync status=none && chown -h --reference=. -- "$1"
}

# Usage: load_in_unit UNIT SCRIPT
load_in_unit() {
    data=$(data_directory "$1") || exit
    systemctl stop -- "$1"
    case $1 in
    postgresql@*)
        version=${1#*@}
        install -d -o postgres -g postgres -m 700 "$data"
        set -- "$1" "$2" postgres "/usr/lib/postgresql/${version%%-*}/bin"
        ;;
    *) set -- "$1" "$2" mysql /usr/sbin ;;
    esac
    setpriv --reuid "$3" --regid "$3" --clear-groups env -i --chdir / PATH="$4:/usr/bin:/bin" LANG=C.UTF-8 DATA="$data" SUPERUSER=postgres \
        sh -ec "$2" && systemctl start -- "$1"
}

# Usage: load_in_container NAME SCRIPT. The image makes a database first, with its own rules for logins.
load_in_container() {
    start_database "$1" 600 < /dev/null || exit
    # shellcheck disable=SC2016 # The container's shell expands them.
    superuser=$(docker exec -- "$1" sh -c 'echo "${POSTGRES_USER:-$(cat "${POSTGRES_USER_FILE:-/dev/null}")}"' < /dev/null)
    docker stop --time 120 -- "$1" > /dev/null 2>&1
    data=$(data_of_container "$1") || exit
    docker run --rm --interactive --network none --volumes-from "$1" --user "$(stat -c %u:%g -- "$data/$(find "$data" -maxdepth 1 \
        \( -name PG_VERSION -o -name mysql \) -printf %P -quit)")" --no-healthcheck --log-driver none --env SUPERUSER="${superuser:-postgres}" \
        --env DATA="$(variable_of "$1" PGDATA || echo /var/lib/mysql)" --entrypoint '' \
        "$(docker container inspect --format '{{.Image}}' -- "$1")" sh -ec "$2"
}

# Usage: leave_substitute PROGRAM. The script is on standard input.
leave_substitute() {
    cat > "$1" && chmod 755 "$1"
}
