# Miniflux on PostgreSQL. Traefik finds it by its labels, and orders the certificate.
postgres_image
for name in miniflux traefik; do ln -s dash $name/usr/bin/sh 2> /dev/null || true; done
image miniflux 'USER 65534' <<< 'exec miniflux'
cp /etc/ssl/root.pem traefik/
image traefik 'ENV LEGO_CA_CERTIFICATES=/root.pem' <<< 'read HOSTNAME < /proc/sys/kernel/hostname || true; export HOSTNAME; exec /opt/conda/bin/traefik "$@"'

mkdir -p /opt/feeds/letsencrypt
cd /opt/feeds
cat > server.yml << 'END'
http:
  middlewares:
    server: { headers: { customResponseHeaders: { X-Server: '{{ env "HOSTNAME" }}' } } }
END
cat > compose.yaml << 'END'
services:
  traefik:
    image: traefik
    restart: always
    uts: host
    ports: ["443:443"]
    extra_hosts: ["ca.example.org:10.90.1.2"]
    command:
      - --providers.docker.exposedbydefault=false
      - --providers.file.filename=/server.yml
      - --entrypoints.https.address=:443
      - --certificatesresolvers.ca.acme.tlschallenge=true
      - --certificatesresolvers.ca.acme.caserver=https://ca.example.org:14000/dir
      - --certificatesresolvers.ca.acme.storage=/letsencrypt/acme.json
    volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro", "./server.yml:/server.yml:ro", "./letsencrypt:/letsencrypt"]
  miniflux:
    image: miniflux
    restart: always
    expose: [8080]
    labels:
      traefik.enable: true
      traefik.http.routers.feeds.rule: Host(`www.example.org`)
      traefik.http.routers.feeds.tls.certresolver: ca
      traefik.http.routers.feeds.middlewares: server@file
    environment:
      - DATABASE_URL=postgres://feeds:feeds@db/postgres?sslmode=disable
      - LISTEN_ADDR=0.0.0.0:8080
      - RUN_MIGRATIONS=1
      - CREATE_ADMIN=1
      - ADMIN_USERNAME=me
      - ADMIN_PASSWORD=a-long-password
    depends_on:
      db: { condition: service_healthy }
  db:
    image: postgres
    restart: always
    environment: [POSTGRES_USER=feeds, POSTGRES_PASSWORD=feeds]
    healthcheck: { test: [CMD, pg_isready, --host, 127.0.0.1], interval: 2s, retries: 30 }
    volumes: ["db:/var/lib/postgresql/data"]
volumes:
  db:
END
docker compose up --detach
