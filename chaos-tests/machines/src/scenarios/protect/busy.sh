# shellcheck shell=bash
# Turns the shop into a gallery. Its front page shows the newest pictures, and fails unless its SQLite database is whole.
cd /srv/shop || exit
cat >> urls.py << 'END'

import contextlib, os, sqlite3, uuid

def counters():
    return contextlib.closing(sqlite3.connect("uploads/counters.db", isolation_level=None, timeout=20))

def gallery(request):
    with counters() as db:
        assert db.execute("select sum(n) from counters").fetchone()[0] == 0
    with connection.cursor() as cursor:
        cursor.execute("select name from pictures order by id desc limit 3")
        pictures = "".join(f'<img src="/uploads/{name}">' for name, in cursor.fetchall())
    return HttpResponse(f"<title>Gallery</title>Some orders so far. {pictures}")

def upload(request):
    name = f"{uuid.uuid4()}.png"
    with open(f"uploads/{name}", "wb") as file:
        file.write(os.urandom(2000))
    with connection.cursor() as cursor:
        cursor.execute("insert into pictures (name) values (%s)", [name])
    with counters() as db:
        db.execute("update counters set n = n + (rowid = 1) - (rowid = 1000) where rowid in (1, 1000)")
    return HttpResponse("Saved.")

def picture(request, name):
    with open(f"uploads/{name}", "rb") as file:
        return HttpResponse(file.read(), content_type="image/png")

urlpatterns = [path("", gallery), path("order", order), path("upload", upload), path("uploads/<name>", picture)]
END
PGPASSWORD=shop psql --host 127.0.0.1 shop shop --command 'create table pictures (id bigserial primary key, name text not null)'
runuser -u www-data -- sqlite3 uploads/counters.db 'create table counters (n, filler); insert into counters select 0, zeroblob(3000) from generate_series(1, 1000)'
# Emptying a large directory takes long enough for a new file to arrive.
(cd uploads && seq -f old-%g.png 5000 | runuser -u www-data -- xargs touch)

# Usage: worker NAME COMMAND
worker() {
    printf '%s\n' '[Service]' User=www-data "ExecStart=/bin/sh -c \"$2\"" Restart=always RestartSec=1 TimeoutStopSec=2 \
        '[Install]' WantedBy=multi-user.target > "/etc/systemd/system/$1.service"
    systemctl enable --now "$1"
}
# One ends after a moment without a network, and the other does not stop.
worker mailer 'sleep 2; curl --silent --output /dev/null http://10.90.1.2:8000/ && exec sleep infinity'
worker stuck "trap '' TERM; exec sleep infinity"
systemctl restart shop
