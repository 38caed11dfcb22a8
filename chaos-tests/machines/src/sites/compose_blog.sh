# WordPress on MariaDB, whose root has a password that nobody knows. The code and the uploads are in one volume.
ln -s dash mariadb/usr/bin/sh 2> /dev/null || true
ln -sf mawk mariadb/usr/bin/awk
owner=$(grep ^mysql: mariadb/etc/passwd | cut -d : -f 3,4)
rm -rf mariadb/etc/mysql
install -d -o "${owner%:*}" -g "${owner#*:}" mariadb/run/mysqld mariadb/var/lib/mysql mariadb/etc/mysql
printf '[client-server]\nsocket = /run/mysqld/mysqld.sock\n[mariadbd]\nskip-name-resolve\ndatadir = /var/lib/mysql\n' > mariadb/etc/mysql/my.cnf
image mariadb 'VOLUME /var/lib/mysql' << 'END'
chown mysql: /var/lib/mysql
if [ ! -d /var/lib/mysql/mysql ]; then
    gosu mysql mariadb-install-db --skip-test-db --auth-root-authentication-method=normal
    echo "flush privileges; drop user if exists root@'127.0.0.1', root@'::1', root@'$(uname -n)';
        set password for root@localhost = password('$(cat /proc/sys/kernel/random/uuid)'); create database wordpress;
        grant all on wordpress.* to wordpress@'%' identified by '$MARIADB_PASSWORD';" | sed 's/; /;\n/g' | gosu mysql mariadbd --bootstrap
fi
exec gosu mysql mariadbd
END

ln -s dash wordpress/usr/bin/sh 2> /dev/null || true
cd wordpress/usr/share/wordpress
find . -xtype l -delete
rm -rf wp-content wp-config.php
mkdir -p wp-content/{themes/plain,mu-plugins,uploads}
echo '/* Theme Name: Plain */' > wp-content/themes/plain/style.css
echo '<?php while (have_posts()) { the_post(); the_title(); }' > wp-content/themes/plain/index.php
cat > wp-config.php << 'END'
<?php
foreach (['DB_NAME' => 'wordpress', 'DB_USER' => 'wordpress', 'DB_PASSWORD' => 'blog', 'DB_HOST' => 'db', 'WP_DEFAULT_THEME' => 'plain',
    'WP_HTTP_BLOCK_EXTERNAL' => true, 'DISABLE_WP_CRON' => true, 'WP_CONTENT_DIR' => __DIR__ . '/wp-content'] as $name => $value) define($name, $value);
$table_prefix = 'wp_';
require_once ABSPATH . 'wp-settings.php';
END
cat > wp-content/mu-plugins/visitor.php << 'END'
<?php
add_filter('wp_is_comment_flood', '__return_false', 99);
add_filter('pre_comment_approved', '__return_zero');
add_filter('pre_wp_mail', '__return_true');
END
cd /var/tmp/images
mkdir -p wordpress/var/www wordpress/run/php
cp -rL wordpress/usr/share/wordpress wordpress/var/www/html
rm -r wordpress/usr/share/wordpress
chown -R www-data: wordpress/var/www/html
sed -i 's/^listen = .*/listen = 9000/' wordpress/etc/php/*/fpm/pool.d/www.conf
image wordpress 'STOPSIGNAL SIGQUIT' <<< 'exec /usr/sbin/php-fpm* --nodaemonize'

project /srv/blog << 'END'
root /var/www/html;
index index.php;
location ~ \.php$ { include fastcgi.conf; fastcgi_pass wordpress:9000; }
END
cd /srv/blog
cat > docker-compose.yml << 'END'
services:
  nginx:
    image: nginx
    restart: unless-stopped
    uts: host
    ports: ["80:80", "443:443"]
    volumes: ["./nginx.conf:/etc/nginx/nginx.conf:ro", "./tls:/tls:ro", "html:/var/www/html:ro"]
    depends_on: [wordpress]
  wordpress:
    image: wordpress
    restart: unless-stopped
    volumes: ["html:/var/www/html"]
    networks: [default, back]
  db:
    image: mariadb
    restart: unless-stopped
    environment: [MARIADB_PASSWORD=blog]
    volumes: ["./db:/var/lib/mysql"]
    networks: [back]
volumes:
  html:
networks:
  back:
END
docker compose up --detach
for _ in $(seq 60); do
    answer=$(curl --silent --insecure --resolve www.example.org:443:127.0.0.1 'https://www.example.org/wp-admin/install.php?step=2' \
        --data 'weblog_title=Blog&user_name=me&admin_password=blog&admin_password2=blog&pw_weak=1&admin_email=me@example.org' || true)
    if grep --quiet 'Success!' <<< "$answer"; then exit; fi
    sleep 1
done
echo "$answer" >&2
docker compose logs >&2
false
