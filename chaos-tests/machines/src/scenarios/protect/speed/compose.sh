# WordPress, MariaDB and nginx, and seven more containers of PHP.
cd /srv/blog
prepare() {
    for n in $(seq 7); do sed -i "1a\\  php$n: { image: wordpress, restart: unless-stopped }" docker-compose.yml; done
    docker compose up --detach
}
applications() { docker compose "$1" nginx wordpress php{1..7}; }
