# Adds MediaWiki, in the blog's database, and DokuWiki.
runuser -u www-data -- php /usr/share/mediawiki/maintenance/run.php install --confpath /tmp --dbname wordpress --dbprefix mw_ \
    --dbuser wordpress --dbpass blog --server https://www.example.org --scriptpath /mediawiki --pass a-long-password Wiki Owner
install -m 644 /tmp/LocalSettings.php /etc/mediawiki/
mariadb wordpress --execute 'alter table mw_searchindex engine = InnoDB'
ln -s /var/lib/mediawiki /usr/share/dokuwiki /usr/share/wordpress/
sed -i 's#location ~ \\.php\$#location ~ \\.php($|/)#' /etc/nginx/sites-enabled/site
systemctl reload nginx
