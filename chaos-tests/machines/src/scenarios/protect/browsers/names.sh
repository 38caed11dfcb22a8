# The names that the browsers visit. $kinds has their first labels.

# On web1.
offer_http3() {
    sed -i 's/listen 443 ssl;/listen 443 ssl default_server; listen 443 quic reuseport default_server;/' /etc/nginx/sites-enabled/site
    systemctl restart nginx
}

# On the laptop, with the addresses of the names.
add_names() {
    sed -i 's/recursion no;/& rrset-order { order none; };/' /etc/bind/named.conf.options
    rndc reconfig
    mkdir conf.d
    for kind in $kinds; do
        local name=$kind.example.org
        printf "server 10.90.1.2\nupdate add $name 60 A %s\nsend\n" "$@" | nsupdate -k dns.token
        openssl req -x509 -key ca/www.key -subj "/CN=$name" -out "conf.d/$kind.pem" -CA ca/root.pem -CAkey ca/root.key \
            -addext basicConstraints=CA:FALSE -addext "subjectAltName=DNS:$name"
        server_block "$kind" > "conf.d/$kind.conf"
    done
    scp -r conf.d web1:/etc/nginx/
    ssh web1 systemctl reload nginx
}

server_block() {
    cat << END
server {
    listen 443 ssl; listen 443 quic; http2 on;
    server_name $1.example.org;
    ssl_certificate /etc/nginx/conf.d/$1.pem;
    ssl_certificate_key /etc/ssl/www.key;
    add_header X-Server "\$hostname \$server_protocol";
    add_header Access-Control-Allow-Origin *;
    add_header Access-Control-Expose-Headers *;
    location / { proxy_set_header Host www.example.org; proxy_pass http://127.0.0.1:8000; }
END
    if [[ $1 = *-3 ]]; then echo "add_header Alt-Svc 'h3=\":443\"';"; fi
    if [[ $1 = ended-* ]]; then echo 'keepalive_timeout 5s;'; fi
    echo '}'
}

# On the laptop.
forget_web1_later() {
    printf 'server 10.90.1.2\nupdate delete %s.example.org A 10.90.2.2\nsend\n' $kinds > forget
    systemd-run --quiet --on-active 60 --timer-property AccuracySec=1 nsupdate -k /root/dns.token /root/forget
}
