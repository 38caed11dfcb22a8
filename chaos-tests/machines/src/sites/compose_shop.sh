# Django and Celery, on PostgreSQL and Redis. certbot has made the certificate.
postgres_image

ln -s dash redis/usr/bin/sh 2> /dev/null || true
owner=$(grep ^redis: redis/etc/passwd | cut -d : -f 3,4)
install -d -o "${owner%:*}" -g "${owner#*:}" redis/data
image redis 'VOLUME /data' 'WORKDIR /data' <<< 'umask 077; exec gosu redis "$@"'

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
cat > shop/app/jobs.py << 'END'
import socket
from celery import Celery
from django.db import connection

app = Celery(broker="redis://redis")
app.conf.beat_schedule = {"tick": {"task": "jobs.tick", "schedule": 0.5}}

@app.task
def tick():
    with connection.cursor() as cursor:
        cursor.execute("insert into ticks (server) values (%s)", [socket.gethostname()])
END
ln -s dash shop/usr/bin/sh 2> /dev/null || true
image shop 'WORKDIR /app' 'ENV DJANGO_SETTINGS_MODULE=settings PYTHONDONTWRITEBYTECODE=1' <<< 'exec "$@"'

order_by_certbot /root/shop/certbot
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
    volumes: ["./nginx.conf:/etc/nginx/nginx.conf:ro", "./certbot:/etc/letsencrypt:ro"]
    depends_on: [app]
  app:
    <<: *shop
    user: www-data
    command: [python3, -m, gunicorn, --bind, ":8000", "django.core.wsgi:get_wsgi_application()"]
    volumes: ["uploads:/uploads"]
  worker:
    <<: *shop
    uts: host
    command: [sh, -c, "echo started >> /state/starts; exec python3 -m celery --app jobs worker --pool solo --beat --schedule /tmp/beat"]
    volumes: ["./state:/state"]
  redis:
    image: redis
    restart: always
    command: [redis-server, --appendonly, "yes", --protected-mode, "no"]
    volumes: ["queue:/data"]
  debug:
    <<: *shop
    profiles: [debug]
  db:
    image: postgres
    restart: always
    ports: ["5432:5432"]
    environment:
      POSTGRES_USER: shop
      POSTGRES_PASSWORD: "${PASSWORD}"
      TABLES: create table orders (id bigserial primary key, text text not null); create table ticks (id bigserial, server text)
    volumes: ["db:/var/lib/postgresql/data"]
volumes:
  db:
  queue:
  uploads:
END
docker compose up --detach
