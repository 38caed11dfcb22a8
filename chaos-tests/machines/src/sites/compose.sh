# For sites in Compose, whose images have their files in /var/tmp/images/NAME. They have the layout of the official ones.
cd /var/tmp/images

# `image NAME CHANGE…` makes an image whose start script is on the standard input.
image() {
    local name=$1 change changes=()
    shift
    for change in 'ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin' 'ENTRYPOINT ["/start"]' "$@"; do changes+=(--change "$change"); done
    { echo '#!/bin/sh -e'; cat; } > "$name/start"
    printf '#!/bin/sh\nuser=$1; shift\nexec /usr/bin/setpriv --reuid $user --regid $user --clear-groups "$@"\n' > "$name/usr/local/bin/gosu"
    chmod 755 "$name/start" "$name/usr/local/bin/gosu"
    tar -C "$name" -c . | docker import "${changes[@]}" - "$name"
    rm -r "$name"
}

# `project DIRECTORY` begins one with a certificate, and nginx's settings. Those of the server are on the standard input.
project() {
    mkdir -p "$1/tls" nginx/var/{lib,log}/nginx
    mv /etc/ssl/www.{pem,key} "$1/tls/"
    cat > "$1/nginx.conf" << END
user www-data;
events {}
http {
    access_log off;
    server { listen 80; return 301 https://www.example.org\$request_uri; }
    server {
        listen 443 ssl;
        server_name www.example.org;
        ssl_certificate ${chain:-/tls/www.pem};
        ssl_certificate_key ${key:-/tls/www.key};
        add_header X-Server \$hostname always;
$(cat)
    }
}
END
    image nginx 'STOPSIGNAL SIGQUIT' <<< "exec nginx -g 'daemon off;'"
}

# PostgreSQL's image has BusyBox in place of GNU's programs, as Alpine's has.
postgres_image() {
    for applet in $(postgres/usr/bin/busybox --list); do ln -s busybox "postgres/usr/bin/$applet" 2> /dev/null || true; done
    version=$(ls postgres/usr/lib/postgresql)
    owner=$(grep ^postgres: postgres/etc/passwd | cut -d : -f 3,4)
    install -d -o "${owner%:*}" -g "${owner#*:}" postgres/run/postgresql postgres/var/lib/postgresql/data
    image postgres "ENV PATH=/usr/local/bin:/usr/bin:/usr/lib/postgresql/$version/bin PG_MAJOR=$version PGDATA=/var/lib/postgresql/data" \
        'VOLUME /var/lib/postgresql/data' 'STOPSIGNAL SIGINT' << 'END'
chmod 700 "$PGDATA"
if [ ! -s "$PGDATA/PG_VERSION" ]; then
    echo "$POSTGRES_PASSWORD" > /tmp/password
    gosu postgres initdb --username "$POSTGRES_USER" --pwfile /tmp/password --encoding UTF8 --auth trust
    echo 'host all all all scram-sha-256' >> "$PGDATA/pg_hba.conf"
    echo "listen_addresses = '*'" >> "$PGDATA/postgresql.conf"
    echo "$TABLES" | gosu postgres postgres --single postgres
fi
exec gosu postgres postgres
END
}
