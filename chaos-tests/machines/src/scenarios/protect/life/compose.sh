uploads=/var/lib/docker/volumes/blog_html/_data/wp-content/uploads
first_write_tries=10
cd /srv/blog
prepare() { install_crontab; }
app() { docker compose "$1" wordpress; }
proxy() { docker compose "$1" nginx; }
database() { docker compose "$1" db; }
sql() { docker compose exec -T db mariadb -uwordpress -pblog wordpress; }
dump() { docker compose exec -T db mariadb-dump --single-transaction -uwordpress -pblog wordpress "$@"; }
crash_app() { kill -KILL "$(docker inspect --format '{{.State.Pid}}' blog-wordpress-1)"; }
new_code() { echo "// $RANDOM" >> /var/lib/docker/volumes/blog_html/_data/wp-config.php; }
# A container that somebody has removed would be waited for. This one crashes, and cannot start again.
break_container() {
    pid=$(docker inspect --format '{{.State.Pid}}' "$1")
    chmod a-x "/proc/$pid/exe"; kill -KILL "$pid"
}
break_app() { break_container blog-wordpress-1; }
break_database() { break_container blog-db-1; }
repair_database() { docker compose create --force-recreate db; }

act_down_and_up() { docker compose down; docker compose up --detach; }
act_make_app_anew() { docker compose up --detach --force-recreate wordpress nginx; }
act_restart_docker() { systemctl restart docker; }
act_prune() { docker system prune --all --force; }
# As with a migration that fails, the new container must not start by itself.
act_make_app_anew_and_start_it_later() {
    docker compose create --force-recreate wordpress; sleep 8
    state=$(docker inspect --format '{{.State.Status}}' blog-wordpress-1)
    docker compose up --detach; proxy restart
    [ "$state" = created ]
}
