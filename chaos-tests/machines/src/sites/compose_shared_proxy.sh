# Miniflux on PostgreSQL, behind a Traefik that is a project of its own. All three share an external network.
postgres_image
for name in miniflux traefik; do ln -s dash $name/usr/bin/sh 2> /dev/null || true; done
image miniflux 'USER 65534' <<< 'exec miniflux'
image traefik <<< 'read HOSTNAME < /proc/sys/kernel/hostname || true; export HOSTNAME; exec /opt/conda/bin/traefik "$@"'
docker network create proxy

mkdir -p /opt/proxy/tls
cd /opt/proxy
cp /etc/ssl/www.{pem,key} tls/
cat > server.yml << 'END'
tls: { certificates: [{ certFile: /tls/www.pem, keyFile: /tls/www.key }] }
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
    command: [--providers.docker.exposedbydefault=false, --providers.file.filename=/server.yml, --entrypoints.https.address=:443]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro", "./server.yml:/server.yml:ro", "./tls:/tls:ro"]
networks:
  default: { name: proxy, external: true }
END
docker compose up --detach

install -d -o 65534 -g 65534 /opt/feeds/uploads
cd /opt/feeds
cat > .env << 'END'
DATABASE_URL=postgres://feeds:feeds@db/postgres?sslmode=disable
LISTEN_ADDR=0.0.0.0:8080
RUN_MIGRATIONS=1
CREATE_ADMIN=1
ADMIN_USERNAME=me
ADMIN_PASSWORD=a-long-password
END
cat > compose.yaml << 'END'
services:
  miniflux:
    image: miniflux
    restart: always
    expose: [8080]
    env_file: .env
    volumes: ["./uploads:/uploads"]
    labels:
      traefik.enable: true
      traefik.http.routers.feeds.rule: Host(`www.example.org`)
      traefik.http.routers.feeds.tls: true
      traefik.http.routers.feeds.middlewares: server@file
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
networks:
  default: { name: proxy, external: true }
END
docker compose up --detach
