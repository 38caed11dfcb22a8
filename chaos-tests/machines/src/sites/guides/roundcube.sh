# Roundcube on Apache, with MariaDB and Dovecot, all with Debian's settings. The mail lies in the home of its user.

debconf-set-selections << 'END'
roundcube-core roundcube/dbconfig-install boolean true
roundcube-core roundcube/database-type select mysql
roundcube-core roundcube/hosts string localhost:143
END
install_packages apache2 libapache2-mod-php mariadb-server dovecot-imapd
install_packages roundcube roundcube-mysql
cat > /etc/apache2/sites-available/mail.conf << 'END'
<VirtualHost *:443>
    ServerName www.example.org
    DocumentRoot /var/lib/roundcube/public_html
    Include /etc/roundcube/apache.conf
    SSLEngine on
    SSLCertificateFile /etc/ssl/www.pem
    SSLCertificateKeyFile /etc/ssl/www.key
</VirtualHost>
END
a2enmod ssl
a2ensite mail
systemctl restart apache2
useradd --create-home --shell /bin/bash john
echo john:summer-sun | chpasswd
