# Installs four jobs that append their run and the host's uptime to a file in /var/log/jobs, five times a second.

install -d -m 1777 /var/log/jobs /srv/image/bin
cat > /srv/image/bin/beat << 'END'
#!/bin/sh
# The worker and the container ignore SIGTERM.
case $1 in worker | container) trap '' TERM ;; esac
read -r run < /proc/sys/kernel/random/uuid
while read -r uptime _ < /proc/uptime; do echo "$run $uptime" >> "/var/log/jobs/$1"; sleep 0.2; done
END
chmod +x /srv/image/bin/beat
cp /bin/busybox /srv/image/bin/sh
ln -s sh /srv/image/bin/sleep
tar -C /srv/image -c . | docker import - beat
docker run --detach --name queue --network none --volume /var/log/jobs:/var/log/jobs beat /bin/beat container

cd /etc/systemd/system
printf '[Service]\nExecStart=/srv/image/bin/beat worker\nRestart=always\n[Install]\nWantedBy=multi-user.target\n' > worker.service
printf '[Service]\nType=oneshot\nExecStart=/srv/image/bin/beat timer\n' > mail.service
printf '[Timer]\nOnCalendar=*:*:*\nAccuracySec=100ms\n[Install]\nWantedBy=timers.target\n' > mail.timer
printf '[Unit]\nRequires=worker.service\n[Service]\nExecStart=sleep infinity\n[Install]\nWantedBy=multi-user.target\n' > front.service
# Stands in for cron, which starts a command only once a minute.
cat > often.service << 'END'
[Service]
User=www-data
ExecStart=/bin/sh -c 'while sleep 0.5; do stead if-holder -- /srv/image/bin/beat command; done'
[Install]
WantedBy=multi-user.target
END
systemctl enable --now worker.service mail.timer often.service front.service
