#!/bin/sh -e
# Gives a standby the cluster NAME in version NEW, with the settings and the port of that in version OLD: follow_upgrade OLD NEW NAME
# It runs as postgres while both are stopped, and may be repeated. The old cluster's data stays where it is.
from=$1 to=$2 name=$3
old=/etc/postgresql/$from/$name
new=/etc/postgresql/$to/$name

[ -d "$new" ] || pg_createcluster "$to" "$name" < /dev/null > /dev/null
[ -e "$new/postgresql.conf.before" ] || cp -p "$new/postgresql.conf" "$new/postgresql.conf.before"
own_setting() { pg_conftool --short "$new/postgresql.conf.before" show "$1"; }
data=$(own_setting data_directory)
spare_port=$(own_setting port)

cp -R --preserve=mode "$old/pg_hba.conf" "$old/pg_ident.conf" "$new"
[ ! -d "$old/conf.d" ] || cp -R --preserve=mode "$old/conf.d" "$new"
sed -e "s,/$from/$name,/$to/$name,g" -e "s,'$from/$name','$to/$name'," -e "s,/$from-$name,/$to-$name,g" \
    "$old/postgresql.conf" > "$new/postgresql.conf"
pg_conftool "$to" "$name" set data_directory "$data"

# The new version does not start with a setting that it no longer has.
unknown=$("/usr/lib/postgresql/$to/bin/postgres" -D "$new" -C port 2>&1 |
    sed -n 's/.*unrecognized configuration parameter "\([A-Za-z0-9_]*\)".*/\1/p')
for setting in $unknown; do
    find "$new" -type f -name '*.conf' -exec sed -i "s/^[[:space:]]*$setting\\b/#&/I" {} +
done

sync -f "$new"
printf '# This cluster was upgraded to a newer major version on the primary.\n\nmanual\n' > "$old/start.conf"
pg_conftool "$from" "$name" set port "$spare_port"
