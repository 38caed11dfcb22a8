# `serve` makes nginx serve www.example.org, with the directives on its standard input.
serve() {
    rm /etc/nginx/sites-enabled/default
    cat > /etc/nginx/sites-enabled/site << END
server {
    listen 80; listen [::]:80;
    return 301 https://www.example.org\$request_uri;
}
server {
    listen 443 ssl; listen [::]:443 ssl;
    server_name www.example.org;
    ssl_certificate ${chain:-/etc/ssl/www.pem};
    ssl_certificate_key ${key:-/etc/ssl/www.key};
    add_header X-Server \$hostname always;
$(cat)
}
END
    systemctl restart nginx
}

