# What `stead protect` changes on a server besides stead's own files, and how that is undone. The caller runs one of these functions.
#
# $MARK is the first line of each Compose override. A file named $STANDS_IN_FOR, in the directory of a certificate, has the path of
# certbot's directory for which it stands in. $ROOT is empty, except in tests.

sandbox_file=$ROOT/etc/systemd/system/stead.service.d/protect.conf
definitions=$ROOT/var/lib/stead-definitions
# In the directory of the web server's unit.
mounts_file=stead-certificates.conf

# Runs its arguments, and prints their output only after a failure.
quietly() {
    if ! said=$("$@" 2>&1 < /dev/null); then
        printf '%s\n' "$said" >&2
        exit 1
    fi
}

# Usage: open_sandbox DIRECTORY… The drop-in is on standard input. An agent that runs is restarted, and keeps the site meanwhile.
open_sandbox() {
    set -eu
    umask 022
    mkdir -p "${sandbox_file%/*}" "$@"
    text=$(cat)
    [ "$(cat "$sandbox_file" 2> /dev/null)" != "$text" ] || return 0
    printf '%s\n' "$text" > "$sandbox_file"
    if systemctl is-active --quiet stead; then
        restart_unit stead
    fi
}

# Usage: open_ufw RULE… A rule may have several words. The comment tells `close_ufw` which rules are stead's.
# shellcheck disable=SC2086
open_ufw() {
    for rule; do
        ufw show added | grep -Eq "^ufw allow $rule( comment .*)?\$" || quietly ufw allow $rule comment stead
    done
}

# shellcheck disable=SC2086
close_ufw() {
    ufw show added 2> /dev/null | sed -n "s/^ufw allow \(.*\) comment 'stead'\$/\1/p" | while read -r rule; do
        quietly ufw delete allow $rule
    done || exit
}

# Usage: install_docker PLUGIN PACKAGE…
install_docker() {
    export DEBIAN_FRONTEND=noninteractive
    plugin=$1
    shift
    if ! docker ${plugin:+"$plugin"} version > /dev/null 2>&1; then
        # At a first boot, another apt may hold the lock for a while.
        for _ in $(seq 24); do
            LC_ALL=C apt-get update 2>&1 < /dev/null | grep -c 'Could not get lock' > /dev/null || break
            sleep 5
        done
        quietly apt-get --yes --no-install-recommends --no-remove -o DPkg::Lock::Timeout=120 install "$@"
    fi
    quietly systemctl enable --now docker
    quietly docker ${plugin:+"$plugin"} version
}

# Usage: write_definition FILE. It has the container's passwords.
write_definition() {
    set -eu
    umask 077
    text=$(cat)
    [ ! -e "$1" ] || return 0
    mkdir -p "$definitions"
    printf '%s\n' "$text" | dd of="$1.new" conv=fsync status=none
    mv -T "$1.new" "$1"
}

# Usage: keep_definitions FILE…
keep_definitions() {
    for file in "$definitions"/*; do
        case " $* " in *" $file "*) ;; *) rm -f "$file" ;; esac
    done
}

# Usage: write_override FILE. Follows no link that somebody else has put into the project's directory.
write_override() {
    set -eu
    umask 022
    rm -f "$1.new"
    dd of="$1.new" conv=excl,fsync status=none
    mv -T "$1.new" "$1"
}

# Usage: copy_certificate OWN LIVE. Copies stead's certificate into certbot's directory, unless that has one for another week.
copy_certificate() {
    if openssl x509 -noout -checkend 604800 -in "$2/fullchain.pem" > /dev/null 2>&1; then
        return 0
    fi
    mkdir -p "$2" || return
    for part in cert chain fullchain privkey; do
        cp --remove-destination "$1/$part.pem" "$2/" || return
    done
}

# Usage: stand_in_for_certbot OWN LIVE
stand_in_for_certbot() {
    set -eu
    printf '%s\n' "$2" > "$1/$STANDS_IN_FOR"
    copy_certificate "$1" "$2"
}

# Usage: mount_in_unit UNIT. The drop-in is on standard input. If the unit does not start with it, it runs as before.
mount_in_unit() {
    set -eu
    umask 022
    trap '' HUP PIPE
    file=$ROOT/etc/systemd/system/$1.d/$mounts_file
    text=$(cat)
    if [ "$(cat "$file" 2> /dev/null)" = "$text" ]; then
        return 0
    fi
    mkdir -p "${file%/*}"
    printf '%s\n' "$text" > "$file"
    if ! restart_unit "$1"; then
        rm "$file"
        restart_unit "$1"
        return 1
    fi
}

restart_unit() {
    systemctl daemon-reload && systemctl restart -- "$1"
}

# Usage: mark_as_used DIRECTORY…
mark_as_used() {
    set -eu
    for directory; do
        if [ -d "$directory" ]; then
            touch "$directory/.stead-used"
        fi
    done
}

# Usage: make_network OPTION… NAME
make_network() {
    for name; do :; done
    docker network inspect -- "$name" > /dev/null 2>&1 || docker network create "$@"
}

# Usage: remove_overrides start|leave. With `start`, the containers of each project are started as they were before.
remove_overrides() {
    for note in "$ROOT"/etc/stead/certificates/*/"$STANDS_IN_FOR"; do
        if [ -e "$note" ]; then
            copy_certificate "${note%/*}" "$(cat "$note")" || exit
        fi
    done
    remove_drop_ins
    close_ufw
    rm -rf --one-file-system "$ROOT/var/lib/stead-seed"
    if command -v docker > /dev/null; then
        (remove_from_projects "$1") || exit
        remove_definitions "$1"
        rmdir "$ROOT"/var/lib/stead-containers/*/conf.d 2> /dev/null || true
    fi
}

remove_drop_ins() {
    for file in "$sandbox_file" "$ROOT"/etc/systemd/system/*.d/"$mounts_file"; do
        [ -e "$file" ] || continue
        rm "$file"
        rmdir "${file%/*}" 2> /dev/null
        systemctl daemon-reload
        if [ "$file" != "$sandbox_file" ]; then
            quietly systemctl try-restart -- "$(basename "${file%/*}" .d)"
        fi
    done
}

# Splits its lists only at line ends.
remove_from_projects() {
    IFS='
'
    set -f
    for container in $(docker ps --all --quiet); do
        remove_from_project "$container" "$1"
    done
}

# Usage: remove_from_project CONTAINER start|leave
remove_from_project() {
    id=$1 afterwards=$2 override=
    project=$(label "$id" project)
    directory=$(label "$id" project.working_dir) || return 0
    # Only some containers were made with it.
    for file in "$directory/compose.override.yaml" "$directory/stead.override.yaml"; do
        ! is_override "$file" || override=$file
    done
    [ -n "$override" ] || return 0
    set -- docker compose --project-name "$project" --project-directory "$directory"
    for file in $(label "$id" project.config_files | tr , '\n'); do
        is_override "$file" || set -- "$@" --file "$file"
    done
    for file in $(label "$id" project.environment_file | tr , '\n'); do
        set -- "$@" --env-file "$file"
    done
    if [ "$afterwards" = start ]; then
        services=$(sed -n 's/^# Started: //p' "$override" | tr ' ' '\n')
        # shellcheck disable=SC2086 # Each line is a service.
        quietly "$@" up --detach --no-deps --no-build --pull never -- $services
        for service in $services; do restore_restart_policy "$service" "$@"; done
    fi
    rm "$override"
    docker network prune --force --filter label=stead --filter "label=com.docker.compose.project=$project" > /dev/null
}

# Usage: restore_restart_policy SERVICE COMPOSE…. Compose does not notice that `docker update` has changed it.
restore_restart_policy() {
    name=$1
    shift
    policy=$("$@" --profile '*' config 2> /dev/null | NAME=$name awk '
        /^[^ ]/ { top = $1 }
        /^  [^ ]/ { service = $1; gsub(/[":]/, "", service) }
        top == "services:" && service == ENVIRON["NAME"] && /^    restart: / { gsub(/["\047]/, "", $2); print $2 }')
    # shellcheck disable=SC2046 # Each line is a container.
    [ "${policy:-no}" = no ] || quietly docker update --restart="$policy" -- $("$@" ps --all --quiet -- "$name" 2> /dev/null)
}

# Usage: remove_definitions start|leave. A container that is stopped stays so: Kamal may have replaced it.
remove_definitions() {
    for file in "$definitions"/*.json; do
        name=$(basename "$file" .json)
        if [ "$1" = start ] && docker container inspect -- "$name" > /dev/null 2>&1; then
            quietly docker update --restart="$(sed -n 's/^ *"stead[.]restart": "\(.*\)".*/\1/p' "$file")" -- "$name"
        fi
    done
    rm -rf "$definitions"
}

# Usage: label CONTAINER NAME. Prints one of Compose's labels.
label() {
    docker container inspect --format "{{index .Config.Labels \"com.docker.compose.$2\"}}" "$1" 2> /dev/null | grep -v '^<no value>$'
}

is_override() {
    [ "$(head -n 1 "$1" 2> /dev/null)" = "$MARK" ]
}
