uploads=/srv/shop/uploads
prepare() {
    install_crontab
    printf '[Socket]\nListenStream=127.0.0.1:8000\n[Install]\nWantedBy=sockets.target\n' > /etc/systemd/system/shop.socket
    printf '[Unit]\nRequires=shop.socket\n' >> /etc/systemd/system/shop.service
    systemctl stop shop; systemctl enable shop.socket; systemctl start shop
}
app() { if [ "$1" = stop ]; then systemctl stop shop.socket shop; else systemctl "$1" shop; fi; }
proxy() { systemctl "$1" nginx; }
database() { systemctl "$1" postgresql "postgresql@$(ls /etc/postgresql)-main"; }
sql() { PGPASSWORD=shop psql --quiet --set ON_ERROR_STOP=1 --host 127.0.0.1 shop shop; }
dump() { PGPASSWORD=shop pg_dump --host 127.0.0.1 --username shop ${1:+--table "$1"} shop; }
crash_app() { systemctl kill --signal KILL shop; }
new_code() { echo "# $RANDOM" >> /srv/shop/urls.py; }
break_app() { chmod 0 /usr/bin/gunicorn; crash_app; }
break_database() { chmod a-x /usr/lib/postgresql/*/bin/postgres; systemctl kill --signal KILL "postgresql@$(ls /etc/postgresql)-main"; }
repair_database() { chmod a+x /usr/lib/postgresql/*/bin/postgres; }

act_reload_app() { app reload; }
act_upgrade_of_proxy() { dpkg-reconfigure --frontend noninteractive nginx nginx-common; }
act_upgrade_of_database() { dpkg-reconfigure --frontend noninteractive "postgresql-$(ls /etc/postgresql)"; }
