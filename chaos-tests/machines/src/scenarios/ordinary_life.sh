# What the owner of a blog and a wiki does on the holder, in round $ROUND.

text=$(head -c $((300 + RANDOM % 9000)) /dev/urandom | base64 --wrap 9 | tr '\n+/' ' ab')
mariadb wordpress --execute "insert into wp_posts
    (post_author, post_date, post_date_gmt, post_title, post_name, post_content, post_excerpt, to_ping, pinged, post_content_filtered)
    values (1, now(), now(), 'News ${text:0:9}', 'news-$ROUND', '$text', '', '', '', '')"
# The visitor looks for the first post on the front page.
mariadb wordpress --execute "update wp_posts set post_date = now() + interval 1 second where id = 1"
edit() { runuser -u www-data -- php /usr/share/mediawiki/maintenance/run.php edit "$1" <<< "$text"; }
edit "Article ${text:0:9}"
[ $((ROUND % 7)) != 0 ] || edit 'Main Page'
head -c 30000 /dev/urandom | runuser -u www-data -- dd status=none of="/var/lib/wordpress/wp-content/uploads/photo-$ROUND.jpg"
[ $((ROUND % 11)) != 0 ] || mariadb wordpress --execute "update wp_options set option_value = '${text:0:20}' where option_name = 'blogdescription'"
[ $((ROUND % 13)) != 0 ] || systemctl reload nginx
