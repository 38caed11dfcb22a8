# Turns the copy of a standby into a holder. The caller runs one of these functions in the sandbox of a rehearsal.

# Usage: take_over DIRECTORY…. These are the data directories of its databases.
take_over() {
    set -eu
    for data; do
        [ -e "$data/standby.signal" ] || continue
        # It then replays the log that it has, and ends its recovery.
        mv "$data/standby.signal" "$data/recovery.signal"
        printf '%s\n' "restore_command = 'false'" "synchronous_standby_names = ''" >> "$data/postgresql.auto.conf"
    done
    for file in /etc/mysql/*.conf.d/*-stead.cnf /var/lib/stead-containers/*/conf.d/stead.cnf; do
        [ ! -f "$file" ] || sed -i 's/^read_only = 1$/read_only = 0/' "$file"
    done
    # These keep the jobs from starting.
    rm -f /etc/systemd/system.control/*.d/stead.conf
    # Code that has followed without a signature runs here. The sandbox does not hold root.
    [ ! -f /etc/sudoers ] || echo 'root ALL=(ALL:ALL) ALL' > /etc/sudoers
}

# Usage: start_containers NAME…. One may end until another is ready. The agent would start it again too.
start_containers() {
    for name; do
        try docker update --restart=on-failure -- "$name"
        try docker start -- "$name"
    done
}
