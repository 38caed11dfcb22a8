uploads=/var/lib/wordpress/wp-content/uploads
prepare() { install_crontab; }
app() { systemctl "$1" "php$(ls /etc/php)-fpm"; }
proxy() { systemctl "$1" nginx; }
database() { systemctl "$1" mariadb; }
sql() { mariadb -uwordpress -pblog wordpress; }
dump() { mariadb-dump --single-transaction -uwordpress -pblog wordpress "$@"; }
crash_app() { pkill -KILL php-fpm; }
new_code() { echo "// $RANDOM" >> /etc/wordpress/config-www.example.org.php; }
break_app() { chmod 0 /usr/sbin/php-fpm*; crash_app; }
break_database() { chmod a-x /usr/sbin/mariadbd; systemctl kill --signal KILL mariadb; }
repair_database() { chmod a+x /usr/sbin/mariadbd; systemctl reset-failed; }

act_reload_app() { app reload; }
act_upgrade_of_proxy() { dpkg-reconfigure --frontend noninteractive nginx nginx-common; }
act_upgrade_of_database() { dpkg-reconfigure --frontend noninteractive mariadb-server; }
