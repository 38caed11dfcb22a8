# shellcheck shell=bash
# Follows shop.sh. Each order also goes to MariaDB, to Redis with its stock settings, to an upload, and to a SQLite file among the uploads.
# Once they exist, it goes to a shared directory and to a SQLite file of its own too. /stored prints what each of these has.
mariadb --execute "create database shop; create table shop.orders (id serial primary key, text text not null);
    grant all on shop.* to shop@localhost identified by 'shop'"
redis-cli save
cat >> /srv/shop/urls.py << 'END'

import contextlib, os, pymysql, redis, sqlite3

DIRECTORIES = {"uploads": "/srv/shop/uploads/orders", "path": "/srv/shared"}
SQLITE_FILES = {"uploaded-sqlite": "/srv/shop/uploads/orders.db", "sqlite": "/srv/counters/orders.db"}

def in_mariadb(statement, *values):
    with pymysql.connect(host="127.0.0.1", user="shop", password="shop", database="shop", autocommit=True) as db, db.cursor() as cursor:
        cursor.execute(statement, values)
        return [row[0] for row in cursor.fetchall()]

def in_sqlite(file, statement, *values):
    with contextlib.closing(sqlite3.connect(file, isolation_level=None, timeout=20)) as db:
        return [row[0] for row in db.execute(statement, values)]

def existing(places):
    return {store: place for store, place in places.items() if os.path.exists(place)}

def order_everywhere(request):
    text = request.POST["text"]
    in_mariadb("insert into orders (text) values (%s)", text)
    redis.Redis().sadd("orders", text)
    for directory in existing(DIRECTORIES).values():
        with open(f"{directory}/{text}", "w") as file:
            file.write(text)
    for file in existing(SQLITE_FILES).values():
        in_sqlite(file, "insert into orders values (?)", text)
    return order(request)

def stored(request):
    with connection.cursor() as cursor:
        cursor.execute("select text from orders")
        stores = {"postgresql": [row[0] for row in cursor.fetchall()]}
    stores["mariadb"] = in_mariadb("select text from orders")
    stores["redis"] = redis.Redis(decode_responses=True).smembers("orders")
    for store, directory in existing(DIRECTORIES).items():
        stores[store] = [open(entry.path).read() for entry in os.scandir(directory) if entry.name.startswith("text-")]
    for store, file in existing(SQLITE_FILES).items():
        stores[store] = in_sqlite(file, "select text from orders")
    return HttpResponse("".join(f"{store} {text}\n" for store, texts in stores.items() for text in texts))

urlpatterns = [path("", front_page), path("order", order_everywhere), path("stored", stored)]
END
install -d -o www-data -g www-data /srv/shop/uploads/orders
runuser -u www-data -- sqlite3 /srv/shop/uploads/orders.db 'create table orders (text)'
systemctl restart shop
