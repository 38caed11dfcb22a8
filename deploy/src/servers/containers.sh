# About the container of a database.

# Usage: variable_of CONTAINER NAME
variable_of() {
    docker container inspect --format '{{range .Config.Env}}{{println .}}{{end}}' -- "$1" | sed -n "s/^$2=//p" | tail -n 1 | grep .
}

# Usage: data_of_container CONTAINER. Prints where its data directory lies on the server.
data_of_container() {
    inner=$(variable_of "$1" PGDATA || echo /var/lib/mysql)
    docker container inspect --format '{{range .Mounts}}{{println .Destination .Source}}{{end}}' -- "$1" | sort | while read -r target source; do
        case $inner/ in "${target:-none}"/*) echo "$source${inner#"$target"}" ;; esac
    done | tail -n 1 | grep . || { echo "the container $1 is missing, or has no volume for $inner" >&2; return 1; }
}

# Usage: start_database CONTAINER SECONDS. While an image makes a new database, it listens only on a socket.
start_database() {
    docker start -- "$1" > /dev/null || return
    for _ in $(seq $(($2 * 5))); do
        pid=$(docker container inspect --format '{{.State.Pid}}' -- "$1")
        [ "${pid:-0}" != 0 ] || break
        ! grep -Eqs '^ *[0-9]+: 0+:[0-9A-F]+ 0+:0000 0A' "/proc/$pid/net/tcp" "/proc/$pid/net/tcp6" || return 0
        sleep 0.2
    done
    echo "the database in $1 does not start: $(docker logs --tail 2 -- "$1" 2>&1)" >&2
    return 1
}
