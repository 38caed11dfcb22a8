# MediaWiki on MySQL, whose root has a password that nobody knows. The code is in the image, and the uploads in a directory.
ln -s dash mysql/usr/bin/sh 2> /dev/null || true
ln -sf mawk mysql/usr/bin/awk
echo 'mysql:x:999:999::/var/lib/mysql:/bin/sh' >> mysql/etc/passwd
echo 'mysql:x:999:' >> mysql/etc/group
install -d -o 999 -g 999 mysql/run/mysqld mysql/var/lib/mysql mysql/var/lib/mysql-files
ln -s /opt/conda/bin/mysqld mysql/usr/sbin/
ln -s /opt/conda/bin/{mysql,mysqldump,my_print_defaults} mysql/usr/bin/
cat > mysql/etc/my.cnf << 'END'
[mysqld]
skip-name-resolve
basedir = /opt/conda
datadir = /var/lib/mysql
socket = /var/run/mysqld/mysqld.sock
secure-file-priv = /var/lib/mysql-files
pid-file = /var/run/mysqld/mysqld.pid
[client]
socket = /var/run/mysqld/mysqld.sock
END
image mysql 'VOLUME /var/lib/mysql' 'ENV MYSQL_VERSION=8.4.2' << 'END'
chown mysql: /var/lib/mysql
if [ ! -d /var/lib/mysql/mysql ]; then
    gosu mysql mysqld --initialize-insecure
    gosu mysql mysqld --daemonize --skip-networking --log-error=/tmp/first.log
    mysql --user=root --execute "set sql_log_bin = 0; alter user root@localhost identified by '$(cat /proc/sys/kernel/random/uuid)';
        create database wiki; create user wiki@'%' identified by '$MYSQL_PASSWORD'; grant all on wiki.* to wiki@'%'; shutdown"
    while [ -e /var/run/mysqld/mysqld.pid ]; do sleep 0.2; done
fi
exec gosu mysql mysqld
END
docker tag mysql mysql:8.4

ln -s dash mediawiki/usr/bin/sh 2> /dev/null || true
mkdir -p mediawiki/run/php
rm mediawiki/usr/share/mediawiki/{LocalSettings.php,config,extensions,images}
ln -sf "$(basename mediawiki/usr/bin/php?.*)" mediawiki/usr/bin/php
sed -i 's/^listen = .*/listen = 9000/' mediawiki/etc/php/*/fpm/pool.d/www.conf
image mediawiki 'STOPSIGNAL SIGQUIT' <<< 'exec /usr/sbin/php-fpm* --nodaemonize'

project /srv/wiki << 'END'
root /usr/share/mediawiki;
location = / { rewrite ^ /index.php; }
location ~ \.php$ { include fastcgi.conf; fastcgi_pass mediawiki:9000; }
END
cd /srv/wiki
install -d -o www-data -g www-data images
touch LocalSettings.php
cat > compose.yml << 'END'
services:
  nginx:
    image: nginx
    restart: always
    uts: host
    ports: ["80:80", "443:443"]
    volumes: ["./nginx.conf:/etc/nginx/nginx.conf:ro", "./tls:/tls:ro"]
    depends_on: [mediawiki]
  mediawiki:
    image: mediawiki
    restart: always
    links: ["db:database"]
    volumes: ["./images:/usr/share/mediawiki/images", "./LocalSettings.php:/usr/share/mediawiki/LocalSettings.php:ro"]
  db:
    image: mysql:8.4
    restart: always
    environment: { MYSQL_PASSWORD: wiki, MYSQL_RANDOM_ROOT_PASSWORD: "yes" }
    healthcheck: { test: [CMD, mysql, -h127.0.0.1, -uwiki, -pwiki, -edo 0], interval: 2s, retries: 60 }
    volumes: ["db:/var/lib/mysql"]
volumes:
  db:
END
docker compose up --detach --wait db
docker run --rm --network wiki_default --entrypoint sh mediawiki -ec 'php /usr/share/mediawiki/maintenance/run.php install --confpath /tmp \
    --dbserver db --dbname wiki --dbuser wiki --dbpass wiki --server https://www.example.org --scriptpath "" --pass a-long-password Wiki Owner >&2
    cat /tmp/LocalSettings.php' > LocalSettings.php
echo '$wgRateLimits = []; $wgCapitalLinks = false; $wgMainPageIsDomainRoot = true; $wgDBserver = "database"; $wgCacheDirectory = "/tmp";' >> LocalSettings.php
docker compose exec -T db mysql -uwiki -pwiki wiki --execute 'alter table searchindex engine = InnoDB'
docker compose up --detach
