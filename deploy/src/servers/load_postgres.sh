# Replaces the PostgreSQL in $DATA by the dump on standard input, as the user who owns it. It keeps the files of settings that are there.
# It uses only what BusyBox has too, for Alpine's images.

work=$(mktemp -d)
export PGDATA="$DATA" PGHOST="$work" PGUSER="$SUPERUSER" PGPORT=5432
trap 'pg_ctl stop --silent --mode=immediate 2> /dev/null || true; rm -rf "$work"' EXIT
mkdir "$work/settings"
cd "$DATA" || exit
for file in postgresql.conf pg_hba.conf pg_ident.conf; do [ ! -f "$file" ] || cp "$file" "$work/settings/"; done
find . -mindepth 1 -maxdepth 1 -exec rm -rf {} +
initdb --no-sync --auth=trust --username="$SUPERUSER" --encoding=UTF8 < /dev/null > /dev/null
options="-c listen_addresses= -c unix_socket_directories=$work -c fsync=off -c dynamic_shared_memory_type=mmap -c max_locks_per_transaction=1024"
pg_ctl start --silent --timeout=600 --log="$work/log" --options="$options" < /dev/null || { tail -n 3 "$work/log" >&2; exit 1; }
psql -Xq --dbname=postgres > /dev/null 2> "$work/errors" || { tail -n 3 "$work/errors" >&2; exit 1; }
# Each dump makes the role that exists already.
if grep -v -e "role \"$SUPERUSER\" already exists" -e 'permission denied to grant privileges as role' "$work/errors" | grep -m 1 ERROR: >&2; then exit 1; fi
psql -Xq --dbname=postgres > /dev/null << 'END'
select format('drop owned by %I cascade; drop role %1$I', rolname) from pg_roles where rolname ~ '^stead_([0-9]+|copy)$' order by rolname \gexec
END
pg_ctl stop --silent --timeout=600 --mode=fast
rm postgresql.conf pg_hba.conf pg_ident.conf
find "$work/settings" -type f -exec cp {} . ';'
