# Reads the site on the live server for a rehearsal, and changes nothing there. The caller runs one of these functions.
#
# A PART is a path, and in further lines the patterns of what is left out of it.
#
# A database that is copied while it runs can recover as after a power cut, if it begins at a checkpoint from before the copy, and has its
# log from after it. So `print_checkpoints` comes first, and `pack_data` ends with the logs.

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
