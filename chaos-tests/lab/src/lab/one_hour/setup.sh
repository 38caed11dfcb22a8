# Installs and starts the shop. The first servers and the rebuilt ones run this alike. @LAB@ is the lab's directory.
mount -t tmpfs tmpfs /dev/shm
mount -t tmpfs -o size=400m,uid=postgres,mode=755 tmpfs /var/lib/postgresql
install -d -o postgres /run/postgresql
printf '%s\n' '[Service]' 'ExecStart=/usr/bin/python3 @LAB@/shop.py @LAB@/leak' RestartKillSignal=SIGKILL > /etc/systemd/system/shop.service
systemctl start shop
echo 'events {} http { access_log off; include /etc/stead/files/nginx/*.conf; }' > /etc/nginx/nginx.conf
nginx > /var/log/nginx.log 2>&1
