# The image's cluster is the same on all servers. Real ones each have their own.
version=$(ls /etc/postgresql)
pg_dropcluster --stop "$version" main
pg_createcluster --start "$version" main
cd /
runuser -u postgres -- psql --command "create role shop login password 'shop'" --command 'create database shop owner shop'
PGPASSWORD=shop psql --host 127.0.0.1 shop shop --command 'create table orders (id bigserial primary key, text text not null)'

install -d -o www-data -g www-data /srv/shop/uploads
cat > /srv/shop/settings.py << 'END'
SECRET_KEY = "shop"
ALLOWED_HOSTS = ["www.example.org"]
ROOT_URLCONF = "urls"
DATABASES = {"default": {
    "ENGINE": "django.db.backends.postgresql", "NAME": "shop", "USER": "shop", "PASSWORD": "shop",
    "HOST": "127.0.0.1", "PORT": 5432, "CONN_MAX_AGE": 600, "CONN_HEALTH_CHECKS": True,
}}
END
cat > /srv/shop/urls.py << 'END'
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
    return HttpResponseRedirect("/")

urlpatterns = [path("", front_page), path("order", order)]
END
cat > /etc/systemd/system/shop.service << 'END'
[Service]
Type=notify
User=www-data
WorkingDirectory=/srv/shop
Environment=DJANGO_SETTINGS_MODULE=settings PYTHONDONTWRITEBYTECODE=1
ExecStart=/usr/bin/gunicorn --workers 2 --bind 127.0.0.1:8000 django.core.wsgi:get_wsgi_application()
ExecReload=/bin/kill -HUP $MAINPID
Restart=on-failure
[Install]
WantedBy=multi-user.target
END
systemctl enable --now shop
serve << 'END'
    location / { proxy_set_header Host $host; proxy_pass http://127.0.0.1:8000; }
END
