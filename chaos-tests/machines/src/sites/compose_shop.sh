# Django and a worker on PostgreSQL. The database's image has BusyBox in place of GNU's programs, as Alpine's has.
for applet in $(postgres/usr/bin/busybox --list); do ln -s busybox "postgres/usr/bin/$applet" 2> /dev/null || true; done
version=$(ls postgres/usr/lib/postgresql)
owner=$(grep ^postgres: postgres/etc/passwd | cut -d : -f 3,4)
install -d -o "${owner%:*}" -g "${owner#*:}" postgres/run/postgresql postgres/var/lib/postgresql/data
image postgres "ENV PATH=/usr/local/bin:/usr/bin:/usr/lib/postgresql/$version/bin PG_MAJOR=$version PGDATA=/var/lib/postgresql/data" \
    'VOLUME /var/lib/postgresql/data' 'STOPSIGNAL SIGINT' << 'END'
chmod 700 "$PGDATA"
if [ ! -s "$PGDATA/PG_VERSION" ]; then
    echo "$POSTGRES_PASSWORD" > /tmp/password
    gosu postgres initdb --username "$POSTGRES_USER" --pwfile /tmp/password --encoding UTF8 --auth trust
    echo 'host all all all scram-sha-256' >> "$PGDATA/pg_hba.conf"
    echo "listen_addresses = '*'" >> "$PGDATA/postgresql.conf"
    echo 'create table orders (id bigserial primary key, text text not null)' | gosu postgres postgres --single postgres
fi
exec gosu postgres postgres
END

install -d -o www-data -g www-data shop/app shop/uploads
cat > shop/app/settings.py << 'END'
import os
SECRET_KEY = "shop"
ALLOWED_HOSTS = ["www.example.org"]
ROOT_URLCONF = "urls"
TIME_ZONE = None
USE_I18N = False
DATABASES = {"default": {
    "ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "USER": "shop", "PASSWORD": os.environ["PASSWORD"], "HOST": "db",
}}
END
cat > shop/app/urls.py << 'END'
import sqlite3
from django.db import connection
from django.http import HttpResponse, HttpResponseRedirect
from django.urls import path

def front_page(request):
    with connection.cursor() as cursor:
        cursor.execute("select count(*) from orders")
        return HttpResponse(f"{cursor.fetchone()[0]} orders so far")

def order(request):
    with connection.cursor() as cursor:
        cursor.execute("insert into orders (text) values (%s)", [request.POST["text"]])
    with sqlite3.connect("/uploads/log.db") as log:
        log.executescript("pragma journal_mode = wal; create table if not exists visits (at); insert into visits values (datetime())")
    return HttpResponseRedirect("/")

urlpatterns = [path("", front_page), path("order", order)]
END
ln -s dash shop/usr/bin/sh 2> /dev/null || true
image shop 'WORKDIR /app' 'ENV DJANGO_SETTINGS_MODULE=settings PYTHONDONTWRITEBYTECODE=1' <<< 'exec "$@"'

project /root/shop <<< 'location / { proxy_set_header Host $host; proxy_pass http://app:8000; }'
cd /root/shop
echo 'PASSWORD=correct-horse' > .env
cat > compose.yaml << 'END'
x-shop: &shop
  image: shop
  restart: always
  environment: { PASSWORD: "${PASSWORD}" }
  depends_on: [db]
services:
  proxy:
    image: nginx
    restart: always
    uts: host
    ports: ["80:80", "443:443"]
    volumes: ["./nginx.conf:/etc/nginx/nginx.conf:ro", "./tls:/tls:ro"]
    depends_on: [app]
  app:
    <<: *shop
    user: www-data
    command: [python3, -m, gunicorn, --bind, ":8000", "django.core.wsgi:get_wsgi_application()"]
    volumes: ["uploads:/uploads"]
  worker:
    <<: *shop
    init: true
    command: [sh, -c, "echo started >> /state/starts; exec sleep infinity"]
    volumes: ["./state:/state"]
  debug:
    <<: *shop
    profiles: [debug]
  db:
    image: postgres
    restart: always
    ports: ["5432:5432"]
    environment: { POSTGRES_USER: shop, POSTGRES_PASSWORD: "${PASSWORD}" }
    volumes: ["db:/var/lib/postgresql/data"]
volumes:
  db:
  uploads:
END
docker compose up --detach
