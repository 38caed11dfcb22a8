# Gitea with its stock database, index and queue. Beside it a writer with a Maildir, LevelDB, LMDB, and a SQLite file for each customer.
# All data is in /srv/forge, and only on web1. The user has another id on each server.

useradd --system --uid "$((700 + $(hostname | tr -dc 0-9)))" --create-home --home-dir /var/lib/forge forge
install -d -o forge -g forge /srv/forge /etc/gitea
cat > /etc/gitea/app.ini << END
WORK_PATH = /srv/forge/gitea
[server]
HTTP_ADDR = 127.0.0.1
DISABLE_SSH = true
[database]
DB_TYPE = sqlite3
[security]
INSTALL_LOCK = true
[log]
LEVEL = Warn
END
chown forge /etc/gitea/app.ini
cat > /usr/local/bin/stores << 'END'
#!/usr/bin/python3
"""Writes each number to all stores in turn, and then to a log outside the mirror. It first checks that they are of one instant."""
import lmdb, mailbox, os, plyvel, sqlite3, sys, time

os.chdir("/srv/forge")
log = open("/var/lib/forge/written", "a", buffering=1)
mapped = lmdb.open("lmdb", map_size=16 << 20, writemap=True, sync=False)
level = plyvel.DB("leveldb", create_if_missing=True, paranoid_checks=True, write_buffer_size=64 << 10)
mails = mailbox.Maildir("mail")

def customer(number):
    database = sqlite3.connect(f"customer{number // 50}", isolation_level=None)
    database.executescript(f"pragma synchronous = off; pragma journal_mode = {['wal', 'delete'][number // 50 % 2]}; create table if not exists orders (n primary key)")
    return database

def rows(number):
    database = customer(number)
    assert database.execute("pragma integrity_check").fetchone() == ("ok",)
    return database.execute("select count(*) from orders").fetchone()[0]

with mapped.begin() as transaction:
    counts = [sum(1 for _ in transaction.cursor()), sum(1 for _ in level)]
counts += [sum(rows(number) for number in range(0, counts[0], 50)), len(mails)]
if counts != sorted(counts, reverse=True) or counts[0] - counts[-1] > 1:
    print("torn", counts, file=log)
    sys.exit(1)
print("opened", counts[-1], file=log)
for number in range(counts[-1], 10**9):
    key = b"%09d" % number
    with mapped.begin(write=True) as transaction:
        transaction.put(key, key)
    level.put(key, os.urandom(500))
    database = customer(number)
    database.execute("insert or ignore into orders values (?)", [number])
    database.close()
    mails.add(f"Subject: {number}\n\n")
    print("wrote", number, time.time(), file=log)
    # It never rests for as long as reading the stores takes.
    for _ in range(25):
        with mapped.begin(write=True) as transaction:
            transaction.put(key, os.urandom(9))
        time.sleep(0.002)
END
cat > /usr/local/bin/api << 'END'
#!/bin/sh
path=$1; shift
exec curl --silent --show-error --fail --user me:a-long-password "http://127.0.0.1:3000/api/v1/$path" "$@"
END
cat > /usr/local/bin/contribute << 'END'
#!/bin/sh
while sleep 3; do
    name=n$(date +%s%N)
    api "repos/me/code/contents/$name" --json '{"content": "YQo="}' && api repos/me/code/issues --json "{\"title\": \"$name\"}" &&
        echo "$name" >> /var/lib/forge/contributed
done > /dev/null
END
chmod +x /usr/local/bin/stores /usr/local/bin/api /usr/local/bin/contribute
gitea='/opt/conda/bin/gitea --config /etc/gitea/app.ini'
unit() { printf '[Service]\nUser=forge\nExecStart=%s\n[Install]\nWantedBy=multi-user.target\n' "$2" > "/etc/systemd/system/$1.service"; }
unit gitea "$gitea web"
unit stores /usr/local/bin/stores
unit contribute /usr/local/bin/contribute
serve << 'END'
    location / { proxy_pass http://127.0.0.1:3000; }
END
if [ "$(hostname)" = web1 ]; then
    cd /
    systemctl enable --now gitea stores
    curl --silent --fail --retry 60 --retry-delay 1 --retry-all-errors http://127.0.0.1:3000/api/healthz
    runuser -u forge -- $gitea admin user create --username me --password a-long-password --email me@example.org --must-change-password=false
    api user/repos --json '{"name": "code", "auto_init": true}'
    api user/repos --json '{"name": "empty"}'
    api repos/me/code/branches --json '{"new_branch_name": "stable"}'
    api repos/me/code/branch_protections --json '{"rule_name": "stable"}'
    systemctl enable --now contribute
fi
