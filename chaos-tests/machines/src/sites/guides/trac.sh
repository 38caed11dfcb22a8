# Trac with SQLite, run by a deploy user behind nginx.

install_packages trac nginx apache2-utils
useradd --create-home --shell /bin/bash deploy
install -d -o deploy -g www-data -m 750 /srv/trac
cd /srv/trac
sudo -u deploy trac-admin project initenv Example sqlite:db/trac.db
sudo -u deploy trac-admin project config set trac base_url https://www.example.org
sudo -u deploy trac-admin project config set trac use_base_url_for_redirect true
sudo -u deploy htpasswd -bc project/.htpasswd john summer-sun
cat > /etc/systemd/system/tracd.service << 'END'
[Service]
User=deploy
Group=www-data
WorkingDirectory=/srv/trac
ExecStart=/usr/bin/tracd -s --hostname=127.0.0.1 -p 3050 --basic-auth=project,/srv/trac/project/.htpasswd,Trac /srv/trac/project
Restart=on-failure
[Install]
WantedBy=multi-user.target
END
systemctl enable --now tracd
serve <<< 'location / { include proxy_params; proxy_pass http://127.0.0.1:3050; }'
