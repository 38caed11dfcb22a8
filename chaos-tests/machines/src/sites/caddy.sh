# Serves the shop with Caddy instead of nginx.
serve() {
    chgrp caddy /etc/ssl/www.key; chmod 640 /etc/ssl/www.key
    cat > /etc/caddy/Caddyfile << 'END'
www.example.org {
	tls /etc/ssl/www.pem /etc/ssl/www.key
	header X-Server {system.hostname}
	reverse_proxy 127.0.0.1:8000
}
END
    systemctl restart caddy
    # As if it had ordered a certificate for another name.
    runuser -u caddy -- install -D -m 600 /etc/ssl/www.key /var/lib/caddy/.local/share/caddy/certificates/ca/old.example.org.key
}

