# Lets a database work without stead's relay. The caller runs `prepare_port` or `take_port`.
#
# $KIND is mysql, mariadb, mariadb-bridged, cluster, directory or container. $PLACE is the name of the cluster or container, or the
# directory. $VERSION is that of a cluster. $ROOT is empty, except in tests.
set -eu

fail() {
    echo "$1" >&2
    exit 1
}

# Runs a line of shell where PostgreSQL's data is, with $PGDATA set.
at_postgres() {
    case $KIND in
        cluster) PGDATA=$(pg_conftool --short "$VERSION" "$PLACE" show data_directory) sh -c "$1" ;;
        directory) PGDATA=$PLACE sh -c "$1" ;;
        container) docker exec "$PLACE" sh -c "$1" ;;
        *) fail "$KIND is not PostgreSQL" ;;
    esac
}

own_port() {
    # shellcheck disable=SC2016 # The inner shell expands it.
    case $KIND in
        mysql | mariadb)
            setpriv --reuid mysql --regid mysql --clear-groups "$KIND" --user=mysql --protocol=socket -Nse 'select @@port'
            ;;
        *) at_postgres 'sed -n 4p "$PGDATA/postmaster.pid"' ;;
    esac
}

# Whether the database would start writable, and waits for no copy.
is_released() {
    # shellcheck disable=SC2016 # The inner shell expands it.
    case $KIND in
        mysql) [ ! -e "$ROOT/etc/mysql/mysql.conf.d/zz-stead.cnf" ] ;;
        mariadb) [ ! -e "$ROOT/etc/mysql/mariadb.conf.d/99-stead.cnf" ] ;;
        mariadb-bridged) [ ! -e "$PLACE/conf.d/stead.cnf" ] ;;
        *) at_postgres '[ ! -e "$PGDATA/standby.signal" ] && [ ! -e "$PGDATA/recovery.signal" ] &&
            ! grep -Eqs "^(primary_slot_name|synchronous_standby_names) = .*stead_" "$PGDATA/postgresql.auto.conf"' ;;
    esac
}

is_free() {
    ! grep -q " 0100007F:$(printf %04X "$1") 00000000:0000 0A " /proc/net/tcp
}

# Repeats its arguments for up to 30 s.
until_it() {
    for _ in $(seq 600); do
        if "$@" 2> /dev/null; then
            return
        fi
        sleep 0.05
    done
    "$@"
}

# Usage: prepare_port PORT. Makes systemd pass 127.0.0.1:PORT on to the database's own port, once the relay has let go of it.
# Prints the database's port.
prepare_port() {
    own=$(own_port)
    # The database's account can write what `own_port` reads.
    case $own in
        '' | *[!0-9]*) fail 'the database does not say which port it has' ;;
    esac
    proxy=$ROOT/lib/systemd/systemd-socket-proxyd
    [ -e "$proxy" ] || proxy=$ROOT/usr/lib/systemd/systemd-socket-proxyd
    [ -e "$proxy" ] || fail 'systemd-socket-proxyd is missing'
    unit=$ROOT/etc/systemd/system/database-port-$1
    cat > "$unit.socket" << END
[Unit]
Description=Port $1 for applications that were set up for stead; the database is on port $own
[Socket]
ListenStream=127.0.0.1:$1
[Install]
WantedBy=sockets.target
END
    cat > "$unit.service" << END
[Service]
ExecStart=$proxy --connections-max=2048 127.0.0.1:$own
DynamicUser=yes
LimitNOFILE=16384
END
    chmod 644 "$unit.socket" "$unit.service"
    systemctl daemon-reload
    systemctl enable --quiet "database-port-$1.socket"
    echo "$own"
}

# Usage: take_port PORT. Starts these units as soon as the relay has closed the port.
take_port() {
    systemctl is-active --quiet "database-port-$1.socket" || until_it is_free "$1"
    systemctl start "database-port-$1.socket"
}

wait_until_released() {
    until_it is_released || fail 'the agent has not undone its settings'
}
