# Starts BIND for example.org, and pebble as https://ca.example.org:14000. Makes the certificate that the site has so far.

tsig-keygen stead > /etc/bind/stead.key
install -m 600 /etc/bind/stead.key dns.token
echo 'options { directory "/var/cache/bind"; recursion no; dnssec-validation no; notify no; };' > /etc/bind/named.conf.options
cat > /etc/bind/named.conf.local << 'END'
include "/etc/bind/stead.key";
zone "example.org" { type primary; file "/var/lib/bind/example.org"; update-policy { grant stead zonesub A AAAA TXT; }; };
END
cat > /var/lib/bind/example.org << 'END'
$TTL 60
@ SOA ns hostmaster 1 3600 600 86400 10
@ NS ns
ns A 10.90.1.2
ca A 10.90.1.2
www A 10.90.2.2
END
chown bind /var/lib/bind/example.org
systemctl restart named

mkdir ca
cd ca
new=(openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90)
"${new[@]}" -subj /CN=root -keyout root.key -out root.pem
for name in ca www; do
    "${new[@]}" -subj "/CN=$name.example.org" -keyout "$name.key" -out "$name.pem" -CA root.pem -CAkey root.key \
        -addext basicConstraints=CA:FALSE -addext "subjectAltName=DNS:$name.example.org"
done
cat > pebble.json << END
{ "pebble": { "listenAddress": ":14000", "managementListenAddress": ":15000", "certificate": "$PWD/ca.pem",
  "privateKey": "$PWD/ca.key", "httpPort": 80, "tlsPort": 443, "certificateValidityPeriod": 7776000 } }
END
systemd-run --quiet --unit pebble -E PEBBLE_VA_NOSLEEP=1 -E PEBBLE_WFE_NONCEREJECT=0 \
    pebble -config "$PWD/pebble.json" -dnsserver 10.90.1.2:53
curl --silent --fail --cacert root.pem --retry 30 --retry-delay 1 --retry-all-errors https://ca.example.org:15000/roots/0 |
    cat root.pem - > trusted.pem
