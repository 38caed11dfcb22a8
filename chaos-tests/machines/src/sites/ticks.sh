# A worker that notes twice a second where it runs.
cat > /etc/systemd/system/ticks.service << 'END'
[Service]
ExecStart=/bin/sh -c 'while :; do echo "$$(date +%%s%%N) %H" >> /var/log/ticks; sleep 0.5; done'
[Install]
WantedBy=multi-user.target
END
systemctl enable --now ticks
