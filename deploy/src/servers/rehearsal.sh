# Runs the site in the sandbox of a rehearsal. The caller runs one of these functions, all but the first five in the sandbox.

export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
# The same as in a sync.
apt='apt-get -qq --yes --no-install-recommends --no-remove -o DPkg::Lock::Timeout=300 -o DPkg::Options::=--force-confold'

# Usage: download_packages PACKAGE…. The sandbox and the later sync find them in apt's cache.
download_packages() {
    apt-get -qq update > /dev/null 2>&1
    $apt --download-only install "$@" > /dev/null
}

# Usage: data_directory UNIT
data_directory() {
    case $1 in
    postgresql@*)
        cluster=${1#*@}
        cluster=${cluster%.service}
        pg_conftool --short "${cluster%%-*}" "${cluster#*-}" show data_directory
        ;;
    *) realpath -m -- "$(my_print_defaults mysqld mariadbd 2> /dev/null | sed -n 's/^--datadir=//p' | tail -n 1 | grep . || echo /var/lib/mysql)" ;;
    esac
}

# Usage: print_enabled UNIT…
print_enabled() {
    for name; do [ "$(systemctl is-enabled -- "$name" 2> /dev/null)" != enabled ] || echo "$name"; done
}

# Usage: print_directories PATH…. Prints those that are directories, and have no link in their way.
print_directories() {
    for path; do
        if [ -d "$path" ] && [ "$(realpath -- "$path")" = "$path" ]; then
            printf '%s\n' "$path"
        fi
    done
}

# Usage: print_room PATH…. Prints their size, and what is free for a copy, in KiB.
print_room() {
    du --summarize --total --one-file-system -k -- /dev/null "$@" 2> /dev/null | tail -n 1 | cut -f 1
    df -Pk /var/lib | awk 'END { print $4 }'
}

# Usage: install_packages PACKAGE…
install_packages() {
    dpkg --force-confold --configure --pending > /dev/null 2>&1
    said=$($apt -o DPkg::Options::=--force-unsafe-io -o Dpkg::Use-Pty=0 install "$@" 2>&1) && return
    # apt ends with a list, and has the cause in the middle.
    printf '%s\n' "$said" | grep -Ei -m 3 '^E:|error[ :]|cannot|failed' >&2
    return 1
}

# Usage: stop_units UNIT…. Those that the packages have started.
stop_units() {
    for name; do systemctl stop -- "$name" 2> /dev/null || true; done
}

# Usage: move_database UNIT DIRECTORY. A copy of a database goes to where the standby's own settings have it.
move_database() {
    own=$(data_directory "$1") || exit
    [ "$own" = "$2" ] || { rm -rf "$own" && mv -- "$2" "$own"; }
}

# Reads what `print_checkpoints` has printed.
write_checkpoints() {
    while read -r start file; do
        [ ! -f "$file" ] || echo "$start" | base64 -d | dd of="$file" conv=notrunc status=none || exit
    done
}

# Usage: write_file PATH
write_file() {
    mkdir -p "${1%/*}" && cat > "$1"
}

# As a boot would.
load_settings() {
    systemd-tmpfiles --create > /dev/null 2>&1
    systemctl daemon-reload
}

# Usage: try COMMAND…. Prints why it has failed. The pages decide whether that matters.
try() {
    said=$(timeout 300 "$@" 2>&1 < /dev/null) || printf '%s\n' "${said:-$1 has not ended}" | tail -n 2
}

containers() {
    [ ! -S /run/docker.sock ] || docker ps --all --format '{{.Names}}' "$@"
}

# Usage: print_failed NAME…. Prints those that do not run. A NAME is that of a unit, or a slash and that of a container. Other containers
# may have ended, as after a migration.
print_failed() {
    running=$(containers --filter status=running --filter status=paused)
    for name; do
        case $name in
        /*) printf '%s\n' "$running" | grep -Fqx -- "${name#/}" || echo "${name#/}" ;;
        *) ! systemctl show --property LoadState,ActiveState,SubState -- "$name" |
            grep -Eq '=(not-found|masked|bad-setting|failed|auto-restart.*)$' || echo "$name" ;;
        esac
    done
}

# Usage: print_unwell NAME…. Like `print_failed`, and also those that run, but say of themselves that they do not work.
print_unwell() {
    print_failed "$@"
    unhealthy=$(containers --filter health=unhealthy)
    for name; do
        case $name in
        /*) printf '%s\n' "$unhealthy" | grep -Fx -- "${name#/}" ;;
        supervisor.service) ! supervisorctl status 2> /dev/null | grep -Eq '^[^ ]+ +(FATAL|BACKOFF)' || echo "$name" ;;
        esac
    done
    return 0
}

# Usage: print_starts NAME…. Prints each name, with words that differ after each start.
print_starts() {
    for name; do
        case $name in
        /*) start=$(docker inspect --format '{{.State.StartedAt}}' -- "${name#/}" 2> /dev/null) ;;
        *) start=$(systemctl show --value --property NRestarts -- "$name") ;;
        esac
        echo "${name#/} $start"
    done
}

# Usage: print_killed UNIT…. Stops them, as a move would, and prints those that have not stopped in their time.
print_killed() {
    timeout 600 systemctl stop -- "$@" 2> /dev/null
    for name; do
        if systemctl show --property Result,ActiveState -- "$name" | grep -Eq '^(Result=timeout|ActiveState=deactivating)$'; then
            echo "$name"
        fi
    done
}

# Usage: print_logs NAME…. Of those that do not run and of all containers that have ended, or else of all.
print_logs() {
    failed=$(print_failed "$@")
    if [ -n "$failed" ]; then
        count=3 names=$({ echo "$failed"; containers --filter status=exited; } | sort -u)
    else
        count=0 names=$(printf '%s\n' "$@" | grep -v ^/; containers)
    fi
    for name in $names; do
        case $name in
        *.service | *.socket | *.timer) journalctl --quiet --unit "$name" --lines 1000 --output cat ;;
        *) docker logs --tail 1000 "$name" 2>&1 ;;
        esac | extract "$name" $count
    done
    find /var/log -maxdepth 2 -type f \( -name '*error*log' -o -name 'postgresql-*.log' \) -newer /stead-rehearsal | while read -r file; do
        tail -n 1000 "$file" | extract "$file" 0
    done
}

# Usage: extract NAME COUNT. Prints the lines of a log that tell of errors, or else its last COUNT. A crash loop repeats them with other numbers.
extract() {
    sed "s/$(printf '\033')\[[0-9;]*m//g" | cut -c -300 | NAME=$1 awk -v count="$2" '
        { plain = tolower($0); gsub(/[0-9]+/, "", plain) }
        seen[plain]++ || /^[ \t]+(at|File) / { next }
        { all[++lines] = $0 }
        plain ~ /error|emerg|crit|fatal|panic|exception|fail|denied|cannot|could not|unable|no such|not found/ { errors[++found] = $0 }
        END {
            if (!found) for (line = lines - count + 1; line <= lines; line++) if (line > 0) errors[++found] = all[line]
            if (found) print ENVIRON["NAME"] ":"
            for (line = 1; line <= found; line++) if (line <= 6 || line > found - 4) print "    " errors[line]
        }'
}
