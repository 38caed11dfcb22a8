# Makes systemd pass 127.0.0.1:$1 on to the database's own port $2, once the relay has let go of it.
proxy=/lib/systemd/systemd-socket-proxyd
[ -e "$proxy" ] || proxy=/usr$proxy
[ -e "$proxy" ] || { echo 'systemd-socket-proxyd is missing' >&2; exit 1; }
unit=/etc/systemd/system/database-port-$1
cat > "$unit.socket" << END
[Unit]
Description=Port $1 for applications that were set up for stead; the database is on port $2
[Socket]
ListenStream=127.0.0.1:$1
[Install]
WantedBy=sockets.target
END
cat > "$unit.service" << END
[Service]
ExecStart=$proxy --connections-max=2048 127.0.0.1:$2
DynamicUser=yes
LimitNOFILE=16384
END
chmod 644 "$unit.socket" "$unit.service"
systemctl daemon-reload
systemctl enable --quiet "database-port-$1.socket"
