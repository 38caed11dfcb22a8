uploads=/opt/feeds/uploads
first_write_tries=10
cd /opt/feeds
prepare() { install_crontab; }
app() { docker compose "$1" miniflux; }
proxy() { (cd ../proxy && docker compose "$1" traefik); }
database() { docker compose "$1" db; }
sql() { docker compose exec -T db psql --quiet --set ON_ERROR_STOP=1 --username feeds postgres; }
dump() { docker compose exec -T db pg_dump --username feeds ${1:+--table "$1"} postgres; }
crash_app() { kill -KILL "$(docker inspect --format '{{.State.Pid}}' feeds-miniflux-1)"; }
new_code() { echo "# $RANDOM" >> .env; }
# A container that somebody has removed would be waited for. This one crashes, and cannot start again.
break_container() {
    pid=$(docker inspect --format '{{.State.Pid}}' "$1")
    chmod a-x "/proc/$pid/exe"; kill -KILL "$pid"
}
break_app() { break_container feeds-miniflux-1; }
break_database() { break_container feeds-db-1; }
repair_database() { docker compose create --force-recreate db; }

act_down_and_up() { docker compose down; docker compose up --detach; }
act_down_and_up_of_proxy() { cd ../proxy; docker compose down; docker compose up --detach; }
act_change_setting() { echo "BATCH_SIZE=$RANDOM" >> .env; docker compose up --detach; }
act_restart_docker() { systemctl restart docker; }
act_prune() { docker system prune --all --force; }
