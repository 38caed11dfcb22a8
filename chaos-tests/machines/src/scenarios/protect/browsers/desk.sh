# The browsers of the visitor's machine. $kinds has the first labels of the names, with commas.

prepare() {
    cat > /etc/nginx/sites-enabled/default << 'END'
log_format said $args;
server {
    listen 127.0.0.1:80;
    root /var/www/html;
    location /ready { access_log /var/log/ready said; return 204; }
    location /waited { access_log /var/log/waited said; return 204; }
}
END
    systemctl restart nginx
    mkdir -p /etc/firefox/policies
    echo '{ "policies": { "Certificates": { "Install": ["/root/root.pem"] }, "DisableTelemetry": true } }' > /etc/firefox/policies/policies.json
    chromium --version
    firefox-esr --version
}

# Unless they are told, both use HTTP/3 only with a public CA. Chromium makes that exception for each name in its list, and the
# port there keeps it from giving up HTTP/2.
start_browsers() {
    rm -rf chromium firefox /var/www/html/begun
    truncate --size 0 /var/log/ready /var/log/waited
    local page="http://127.0.0.1/visits.html?kinds=$kinds" key
    key=$(openssl x509 -in www.pem -pubkey -noout | openssl pkey -pubin -outform der | openssl sha256 -binary | base64)
    systemd-run --quiet --collect --unit chromium --setenv HOME=/root chromium --headless --no-sandbox --disable-gpu --no-first-run \
        --disable-background-networking --disable-component-update --remote-debugging-port=9333 --user-data-dir=/root/chromium \
        "--ignore-certificate-errors-spki-list=$key" "--origin-to-force-quic-on=${kinds//,/.example.org:1,}.example.org:1" \
        "$page&browser=Chromium"
    mkdir firefox
    echo 'user_pref("network.http.http3.disable_when_third_party_roots_found", false);' > firefox/user.js
    systemd-run --quiet --collect --unit firefox --setenv HOME=/root firefox-esr --headless --profile /root/firefox "$page&browser=Firefox"
}
