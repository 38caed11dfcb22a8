# Reads the site on the live server for a rehearsal, and changes nothing there. The caller runs one of these functions.
#
# A PART is a path, and in further lines the patterns of what is left out of it.
#
# A database that is copied while it runs can recover as after a power cut, if it begins at a checkpoint from before the copy, and has its
# log from after it. So `print_checkpoints` comes first, and `pack_data` ends with the logs.
#
# The same copy tears a SQLite database, so `pack_sqlite` sends that again. And it may have a row, and not yet the upload that the row
# names, so `pack_new_files` sends what has appeared since.

# Splits its lists only at line ends.
IFS='
'
set -f
logs='pg_wal
ib_logfile*
#innodb_redo'

pack() {
    # The exit code 1 tells that a file has changed meanwhile.
    tar --create --sort=name --acls --xattrs --ignore-failed-read --warning=none "$@" || [ $? = 1 ] || exit
}

# Usage: pack_path PATH PATTERN…. The directories above it come too, for their owners.
pack_path() {
    path=$1
    shift
    [ -e "$path" ] || [ -L "$path" ] || return 0
    parents=$(parent=$path; while parent=${parent%/*} && [ -n "$parent" ]; do echo "$parent"; done | sort)
    # shellcheck disable=SC2046,SC2086 # Each line is a word.
    pack --no-recursion $parents --recursion $(printf -- '--exclude=%s\n' '.stead-*' "$@") "$path"
}

# Usage: pack_code PART…
pack_code() {
    pack --files-from /dev/null
    # shellcheck disable=SC2086 # Each line is a word.
    for part; do pack_path $part; done
}

# Usage: pack_without_mounts PART…. Docker mounts each container that runs below its own directory.
pack_without_mounts() {
    export TAR_OPTIONS=--one-file-system
    pack_code "$@"
}

# Usage: pack_data PART…
pack_data() {
    # shellcheck disable=SC2086 # Each line is a word.
    for part; do pack_path $part $logs postmaster.pid; done
    for part; do
        for name in $logs; do find "${part%%"$IFS"*}" -maxdepth 4 -name "$name" -prune -print0 2> /dev/null; done
    done | pack --null --files-from -
}

# Usage: pack_new_files UNIX-SECONDS PART…. Those that have changed since then. The copy's stores run by now, so it leaves theirs out.
pack_new_files() {
    export TAR_OPTIONS="--newer=@$1 --exclude-tag-all=PG_VERSION --exclude-tag-all=ibdata1 --exclude-tag-all=WiredTiger --exclude-tag-all=CURRENT"
    shift
    pack --files-from /dev/null
    # shellcheck disable=SC2086 # Each line is a word.
    for part; do pack_path $part '*-wal' '*-shm' '*-journal'; done
}

# Usage: pack_sqlite UNIX-SECONDS PART…. Each SQLite database that has changed since then, as it was at one moment.
pack_sqlite() (
    since=$1
    shift
    pack --files-from /dev/null
    scratch=$(mktemp -d -p /var/tmp) || exit
    trap 'rm -rf "$scratch"' EXIT
    trap exit HUP PIPE TERM
    for part; do
        # shellcheck disable=SC2086 # Each line is a word.
        for database in $(print_changed_sqlite "$since" $part); do
            if copy_sqlite "$database" "$scratch$database"; then
                pack --directory "$scratch" -- ".$database" ".$database-wal" ".$database-journal"
            fi
            rm -f -- "$scratch$database" "$scratch$database-wal" "$scratch$database-journal"
        done
    done
)

# Usage: print_changed_sqlite UNIX-SECONDS PATH LEFT-OUT…
print_changed_sqlite() {
    changed=$(find "$2" \( -name "*$IFS*" -o -name '.stead-*' \) -prune -o -type f -newerct "@$1" -print 2> /dev/null)
    shift 2
    for file in $(printf '%s\n' "$changed" | sed -E 's/-(wal|journal)$//' | sort -u); do
        for left_out; do
            case $file/ in "$left_out"/*) continue 2 ;; esac
        done
        if [ -f "$file" ] && [ ! -L "$file" ] && [ "$(head -c 15 -- "$file" | tr -d '\0')" = 'SQLite format 3' ]; then
            printf '%s\n' "$file"
        fi
    done
}

# Usage: copy_sqlite DATABASE COPY. It takes no lock, and tries until nobody has written meanwhile. Fails without such a moment, or without room.
copy_sqlite() {
    mkdir -p "${2%/*}" || return
    needed_kb=$(($(du --apparent-size --total -k -- "$1" "$1-wal" "$1-journal" 2> /dev/null | tail -n 1 | cut -f 1) + 1048576))
    [ "$(df -Pk "${2%/*}" | awk 'END { print $4 }')" -ge "$needed_kb" ] || return
    deadline=$(($(date +%s) + 30))
    while [ "$(date +%s)" -lt "$deadline" ]; do
        before=$(print_sqlite_stamp "$1")
        # A write within the same tick of the kernel's clock would leave the stamp as it is.
        sleep 0.011
        rm -f -- "$2" "$2-wal" "$2-journal"
        cp --no-dereference --preserve=all -- "$1" "$2" || return
        # For SQLite, an empty log is none. It replaces the one that the first copy may have brought.
        for log in -wal -journal; do
            cp --no-dereference --preserve=all -- "$1$log" "$2$log" 2> /dev/null || cp --attributes-only --preserve=all -- "$2" "$2$log"
        done
        [ "$(print_sqlite_stamp "$1")" != "$before" ] || return 0
    done
    return 1
}

# Usage: print_sqlite_stamp DATABASE. A log may grow during a copy. Its header changes when SQLite begins to overwrite it.
print_sqlite_stamp() {
    stat --format '%i %s %z' -- "$1"
    dd if="$1-wal" iflag=nofollow,nonblock bs=32 count=1 status=none 2> /dev/null | cksum
}

# Usage: print_checkpoints PATH…. Prints the first 12 KiB of each file that has one there, and its path.
print_checkpoints() {
    # shellcheck disable=SC2044 # The list is split only at line ends.
    for file in $(find "$@" -maxdepth 5 -type f \( -name pg_control -o -name ib_logfile0 -o -name '#ib_redo*[0-9]' \) 2> /dev/null); do
        printf '%s %s\n' "$(dd if="$file" iflag=nofollow,nonblock bs=12k count=1 status=none | base64 -w 0)" "$file"
    done
}

# Usage: send_to ADDRESS PORT KIND COMMAND…. Gives what the command prints to `receive KIND` there. What `open_port` has printed is on standard input.
send_to() {
    address=$1 port=$2 kind=$3
    shift 3
    keys=$(mktemp -d -p /run) || exit
    trap 'rm -r "$keys"' EXIT
    trap exit HUP PIPE TERM
    umask 077
    IFS= read -r host_key
    echo "standby $host_key" > "$keys/known"
    cat > "$keys/key"
    { ("$@") || touch "$keys/failed"; } | ssh -F none -T -p "$port" -i "$keys/key" -o IdentitiesOnly=yes -o BatchMode=yes -o ConnectTimeout=5 \
        -o ServerAliveInterval=10 -o HostKeyAlias=standby -o UserKnownHostsFile="$keys/known" -o UpdateHostKeys=no -l root -- "$address" "$kind" || exit 1
    [ ! -e "$keys/failed" ]
}
