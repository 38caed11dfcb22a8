# Replaces all in the MariaDB or MySQL in $DATA by the dump on standard input, as the user who owns it. Nobody needs root's password for that.

work=$(mktemp -d)
if command -v mariadbd > /dev/null; then server=mariadbd client='mariadb --no-defaults --skip-ssl'; else server=mysqld client='mysql --no-defaults'; fi
client="$client --socket=$work/socket --binary-mode --max-allowed-packet=1G -Ns"
$server --datadir="$DATA" --socket="$work/socket" --pid-file="$work/pid" --log-error="$work/log.err" --skip-networking --skip-grant-tables \
    --skip-log-bin --innodb-flush-log-at-trx-commit=0 --max-allowed-packet=1G < /dev/null > /dev/null 2>&1 &
trap 'kill $! 2> /dev/null || true; wait; rm -rf "$work"' EXIT
until $client -e 'do 0' < /dev/null 2> /dev/null; do
    kill -0 $! 2> /dev/null || { grep -m 1 ERROR "$work/log.err" >&2; exit 1; }
    sleep 0.1
done
# shellcheck disable=SC2016 # These are quotes of SQL.
others='select concat("drop database `", replace(schema_name, "`", "``"), "`;") from information_schema.schemata
    where schema_name not in ("mysql", "sys", "information_schema", "performance_schema", "#mysql50#lost+found")'
$client -e "$others" < /dev/null | $client
$client > /dev/null
last=$($client -e "select concat('drop user ', quote(user), '@', quote(host), ';') from mysql.user where user regexp '^stead_[0-9]+\$'" < /dev/null)
# The official image checks its health with an account whose password is in the data directory.
if secret=$(sed -n 's/^password=//p' "$DATA/.my-healthcheck.cnf" 2> /dev/null | sed "s/[\\']/\\\\&/g" | grep .); then
    for host in localhost 127.0.0.1 ::1; do last="$last alter user if exists healthcheck@'$host' identified by '$secret';"; done
fi
printf 'flush privileges; %s\n' "$last" | $client
