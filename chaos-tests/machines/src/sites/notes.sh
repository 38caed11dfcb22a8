# An application in the shape of Rails 8: each note goes into four SQLite databases, and a file into the uploads.
# Two of the connections stay open, so stead copies those databases by their logs.

systemctl disable --now postgresql || true
install -d -o www-data -g www-data /srv/notes /srv/notes/storage /srv/notes/uploads
cat > /srv/notes/notes.py << 'END'
import sqlite3

connections = {}

def application(environ, start_response):
    if environ["REQUEST_METHOD"] == "GET":
        start_response("200 OK", [("Content-Type", "text/plain")])
        return [b"notes"]
    text = environ["wsgi.input"].read().decode().removeprefix("text=")
    open(f"uploads/{text}", "w").close()
    for name in "main", "cache", "queue", "cable":
        database = connections.pop(name, None) or sqlite3.connect(f"storage/{name}.db", timeout=5)
        with database:
            database.execute("insert into notes values (?)", [text])
        if name in ("main", "queue"):
            connections[name] = database
        else:
            database.close()
    start_response("302 Found", [("Location", "/")])
    return []
END
if [ "$(hostname)" = web1 ]; then
    for name in main cache queue cable; do
        runuser -u www-data -- sqlite3 "/srv/notes/storage/$name.db" 'pragma journal_mode = wal; create table notes (text)'
    done
fi
cat > /etc/systemd/system/notes.service << 'END'
[Service]
User=www-data
WorkingDirectory=/srv/notes
Environment=PYTHONDONTWRITEBYTECODE=1
ExecStart=/usr/bin/gunicorn --workers 2 --bind 127.0.0.1:8000 notes
[Install]
WantedBy=multi-user.target
END
systemctl enable --now notes
serve << 'END'
    location / { proxy_pass http://127.0.0.1:8000; }
END
curl --silent --fail --retry 30 --retry-delay 1 --retry-all-errors http://127.0.0.1:8000/
