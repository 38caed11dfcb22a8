mariadb --execute "create database wordpress; create user wordpress@localhost identified by 'blog';
    grant all on wordpress.* to wordpress@localhost"
cat > /etc/wordpress/config-www.example.org.php << 'END'
<?php
define('DB_NAME', 'wordpress');
define('DB_USER', 'wordpress');
define('DB_PASSWORD', 'blog');
define('DB_HOST', 'localhost');
define('WP_CONTENT_DIR', '/var/lib/wordpress/wp-content');
define('WP_DEFAULT_THEME', 'twentytwentythree');
define('WP_HTTP_BLOCK_EXTERNAL', true);
define('DISABLE_WP_CRON', true);
END
cd /var/lib/wordpress/wp-content
install -d -o www-data -g www-data uploads
mkdir mu-plugins
cat > mu-plugins/visitor.php << 'END'
<?php // The visitor comments twice a second. His comments wait for approval, and cause no mail.
add_filter('wp_is_comment_flood', '__return_false', 99);
add_filter('pre_comment_approved', '__return_zero');
add_filter('pre_wp_mail', '__return_true');
END
serve << 'END'
    root /usr/share/wordpress;
    index index.php;
    location /wp-content/ { root /var/lib/wordpress; }
    location / { try_files $uri $uri/ /index.php?$args; }
    location ~ \.php$ { include snippets/fastcgi-php.conf; fastcgi_pass unix:/run/php/php-fpm.sock; }
END
answer=$(curl --silent --insecure --resolve www.example.org:443:127.0.0.1 'https://www.example.org/wp-admin/install.php?step=2' \
    --data 'weblog_title=Blog&user_name=me&admin_password=blog&admin_password2=blog&pw_weak=1&admin_email=me@example.org')
grep --quiet 'Success!' <<< "$answer" || { echo "$answer"; false; }
