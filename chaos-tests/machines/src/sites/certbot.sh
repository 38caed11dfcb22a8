# `order_by_certbot DIRECTORY` gets the site's certificate from the laptop's CA, and has the web server use that.
order_by_certbot() {
    systemctl stop nginx apache2 || true
    cat /etc/ssl/root.pem >> /etc/ssl/certs/ca-certificates.crt
    certbot certonly --standalone --non-interactive --agree-tos --register-unsafely-without-email --config-dir "$1" \
        --server https://ca.example.org:14000/dir --domain www.example.org
    chain=/etc/letsencrypt/live/www.example.org/fullchain.pem key=/etc/letsencrypt/live/www.example.org/privkey.pem
}

