# A second Miniflux behind the shared proxy, with a database and a volume of its own. And a directory that the site does not need.
mkdir -p /opt/news /root/scratch
touch /root/scratch/notes
cd /opt/news
mkdir database
chown --reference /var/lib/docker/volumes/feeds_db/_data database
sed 's,@db/,@store/,' ../feeds/.env > .env
cat > compose.yaml << 'END'
services:
  miniflux:
    image: miniflux
    restart: unless-stopped
    expose: [8080]
    env_file: .env
    volumes: ["cache:/cache"]
    networks: [default, proxy]
    labels:
      traefik.enable: true
      traefik.docker.network: proxy
      traefik.http.routers.news.rule: Host(`news.example.org`)
      traefik.http.routers.news.tls: true
      traefik.http.routers.news.middlewares: server@file
    depends_on:
      store: { condition: service_healthy }
  store:
    image: postgres
    restart: unless-stopped
    environment: [POSTGRES_USER=feeds, POSTGRES_PASSWORD=feeds]
    healthcheck: { test: [CMD, pg_isready, --host, 127.0.0.1], interval: 2s, retries: 30 }
    volumes: ["./database:/var/lib/postgresql/data"]
volumes:
  cache:
networks:
  proxy: { external: true }
END
docker compose up --detach
echo kept > /var/lib/docker/volumes/news_cache/_data/file
