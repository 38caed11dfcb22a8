mariadb --execute "create database wiki; create user wiki@localhost identified by 'wiki'; grant all on wiki.* to wiki@localhost"
runuser -u www-data -- php /usr/share/mediawiki/maintenance/run.php install --confpath /tmp --dbserver localhost --dbname wiki --dbuser wiki --dbpass wiki \
    --server https://www.example.org --scriptpath '' --pass a-long-password Wiki Owner
install -m 644 /tmp/LocalSettings.php /etc/mediawiki/
# The visitor makes two pages a second, and reads the front page at `/`.
echo '$wgRateLimits = []; $wgCapitalLinks = false; $wgMainPageIsDomainRoot = true;' >> /etc/mediawiki/LocalSettings.php
mariadb wiki --execute 'alter table searchindex engine = InnoDB'
a2enmod ssl headers
a2dissite 000-default
cat > /etc/apache2/sites-enabled/site.conf << END
<VirtualHost *:80>
    Redirect permanent / https://www.example.org/
</VirtualHost>
<VirtualHost *:443>
    ServerName www.example.org
    DocumentRoot /var/lib/mediawiki
    SSLEngine on
    SSLCertificateFile $chain
    SSLCertificateKeyFile $key
    Header always set X-Server \${SERVER}
</VirtualHost>
END
echo 'export SERVER=$(hostname)' >> /etc/apache2/envvars
systemctl restart apache2
