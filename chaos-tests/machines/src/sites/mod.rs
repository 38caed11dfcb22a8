//! Real sites with HTTPS, most of them behind nginx. Each answer names its server in the header `X-Server`.

use crate::image::{Image, SERVER};
use crate::laptop::Laptop;
use crate::machine::Shell;
use crate::visitor::Visitor;
use crate::world::World;

#[derive(Debug)]
pub(crate) struct Site {
    pub(crate) image: Image,
    /// Sets it up on a server. The script follows `nginx.sh`, and calls its function `serve`.
    install: &'static str,
    /// Words on its front page.
    pub(crate) title: &'static str,
    /// Where a visitor posts a text. The site answers with a redirect.
    pub(crate) form_path: &'static str,
    /// The form's data, up to that text.
    pub(crate) form: &'static str,
    /// `USER:PASSWORD@`, if he writes to an API instead. `form` is then the key of a JSON object.
    pub(crate) api_login: &'static str,
    /// Commands on the laptop: one logs a user in, and one succeeds while he is. Empty if the site has no users.
    pub(crate) session: [&'static str; 2],
    /// Prints the texts that a server has in its database, one per line.
    pub(crate) list_writes: &'static str,
    /// Prints the systemd unit of its database.
    pub(crate) database_unit: &'static str,
    /// Points the application on a server to stead's relay, as the manual says.
    pub(crate) use_relay: &'static str,
    /// The directory of its uploads.
    pub(crate) uploads: &'static str,
}

/// Debian's WordPress, on MariaDB.
pub(crate) const WORDPRESS: Site = Site {
    image: Image::with(
        "wordpress",
        "nginx php-fpm php-mysql mariadb-server wordpress wordpress-theme-twentytwentythree",
    ),
    install: include_str!("wordpress.sh"),
    title: "Hello world!",
    form_path: "/wp-comments-post.php",
    form: "comment_post_ID=1&author=Ann&email=ann@example.org&comment=",
    api_login: "",
    session: ["browse wp-login.php -d 'log=me&pwd=blog'", "browse wp-admin/profile.php | grep -c 'Log Out'"],
    list_writes: "mariadb --skip-column-names wordpress --execute 'select comment_content from wp_comments'",
    database_unit: "echo mariadb.service",
    use_relay: "sed -i \"s/'localhost'/'127.0.0.1:6432'/\" /etc/wordpress/config-www.example.org.php; systemctl reload 'php*-fpm.service'",
    uploads: "/var/lib/wordpress/wp-content/uploads",
};

/// The same, with Debian's MediaWiki and DokuWiki beside it.
pub(crate) const THREE_APPLICATIONS: Site = Site {
    image: Image::with("three-applications", "nginx php-fpm php-mysql mariadb-server wordpress wordpress-theme-twentytwentythree mediawiki dokuwiki"),
    install: concat!(include_str!("wordpress.sh"), include_str!("wikis.sh")),
    use_relay: "sed -i \"s/'localhost'/'127.0.0.1:6432'/\" /etc/wordpress/config-www.example.org.php
        echo '$wgDBserver = \"127.0.0.1:6432\";' >> /etc/mediawiki/LocalSettings.php; systemctl reload 'php*-fpm.service'",
    ..WORDPRESS
};

/// A Django application, on PostgreSQL.
pub(crate) const SHOP: Site = Site {
    image: Image::with("shop", "nginx postgresql python3-django python3-psycopg2 gunicorn sqlite3"),
    install: include_str!("shop.sh"),
    title: "orders so far",
    form_path: "/order",
    form: "text=",
    api_login: "",
    session: ["", ""],
    list_writes: "cd /; runuser -u postgres -- psql --tuples-only --no-align shop --command 'select text from orders'",
    database_unit: "echo postgresql@$(ls /etc/postgresql)-main.service",
    use_relay: "sed -i s/5432/6432/ /srv/shop/settings.py; systemctl reload shop",
    uploads: "/srv/shop/uploads",
};

pub(crate) const STORES_PACKAGES: &str = "nginx postgresql python3-django python3-psycopg2 gunicorn sqlite3 mariadb-server python3-pymysql redis-server python3-redis";
/// It keeps each order in every kind of store.
pub(crate) const SHOP_WITH_ALL_STORES: Site = Site {
    image: Image::with("stores", STORES_PACKAGES),
    install: concat!(include_str!("shop.sh"), include_str!("stores.sh")),
    ..SHOP
};

/// It has Valkey too.
pub(crate) const SHOP_BEHIND_CADDY: Site = Site {
    image: Image::with("caddy", "caddy postgresql python3-django python3-psycopg2 gunicorn valkey-server"),
    install: concat!(include_str!("caddy.sh"), include_str!("shop.sh")),
    ..SHOP
};

/// Debian's MediaWiki, on Apache and MariaDB, with certbot. Each text is the title of a new page.
pub(crate) const MEDIAWIKI: Site = Site {
    image: Image::with("mediawiki", "apache2 libapache2-mod-php php-mysql mariadb-server mediawiki certbot"),
    install: concat!(
        include_str!("certbot.sh"),
        "order_by_certbot /etc/letsencrypt\n",
        include_str!("mediawiki.sh")
    ),
    title: "MediaWiki has been installed",
    form_path: "/index.php",
    form: "action=submit&wpSave=1&wpEditToken=%2B%5C&wpUnicodeCheck=ℳ𝒲♥𝓊𝓃𝒾𝒸ℴ𝒹ℯ&wpEdittime=20260101000000&wpUltimateParam=1\
           &wpTextbox1=Hello&title=",
    list_writes: "mariadb --skip-column-names wiki --execute 'select page_title from page'",
    use_relay: "sed -i 's/\"localhost\"/\"127.0.0.1:6432\"/' /etc/mediawiki/LocalSettings.php; systemctl reload apache2",
    session: [
        r#"token=$(browse 'api.php?action=query&meta=tokens&type=login&format=json' | grep -o '[0-9a-f]\{32,\}')
        browse api.php -d "action=clientlogin&username=Owner&password=a-long-password&loginreturnurl=https://a/&logintoken=$token%2B%5C""#,
        "browse 'api.php?action=query&meta=userinfo&format=json' | grep -c Owner",
    ],
    uploads: "/var/lib/mediawiki/images",
    ..WORDPRESS
};

/// An application on four SQLite databases. It needs no relay.
pub(crate) const NOTES: Site = Site {
    install: include_str!("notes.sh"),
    title: "notes",
    list_writes: "cd /srv/notes/storage; runuser -u www-data -- sqlite3 main.db -cmd '.timeout 5000' \"attach 'cache.db' as a;
        attach 'queue.db' as b; attach 'cable.db' as c; select text from main.notes intersect select text from a.notes
        intersect select text from b.notes intersect select text from c.notes\"",
    uploads: "/srv/notes/uploads",
    ..SHOP
};

pub(crate) const NOTES_WITH_REDIS: Site =
    Site { image: Image::with("notes-redis", "nginx gunicorn sqlite3 redis-server"), ..NOTES };

pub(crate) const NOTES_WITH_CERTBOT: Site = Site {
    image: Image::with("notes", "nginx gunicorn sqlite3 certbot"),
    install: concat!(
        include_str!("certbot.sh"),
        "order_by_certbot /etc/letsencrypt\n",
        include_str!("notes.sh")
    ),
    ..NOTES
};

/// Gitea, and a writer with other stores. Its scenarios have no visitor.
pub(crate) const FORGE: Site = Site {
    image: Image::with("forge", "nginx git python3-lmdb python3-plyvel").and_from_conda("gitea"),
    install: include_str!("forge.sh"),
    ..NOTES
};

const DOCKER: Image = Image::with("compose", "docker.io docker-cli docker-compose sqlite3 certbot");

/// The shop in Compose.
pub(crate) const COMPOSE_SHOP: Site = Site {
    image: DOCKER,
    install: concat!(include_str!("certbot.sh"), include_str!("compose.sh"), include_str!("compose_shop.sh")),
    list_writes: "docker exec shop-db-1 psql --username shop --tuples-only --no-align postgres --command 'select text from orders'",
    use_relay: "",
    uploads: "/var/lib/docker/volumes/shop_uploads/_data",
    ..SHOP
};

/// The blog in Compose.
pub(crate) const COMPOSE_BLOG: Site = Site {
    image: DOCKER,
    install: concat!(include_str!("compose.sh"), include_str!("compose_blog.sh")),
    list_writes: "docker exec blog-db-1 mariadb -uwordpress -pblog -N wordpress --execute 'select comment_content from wp_comments'",
    use_relay: "",
    uploads: "/var/lib/docker/volumes/blog_html/_data/wp-content/uploads",
    ..WORDPRESS
};

/// The wiki in Compose, on MySQL.
pub(crate) const COMPOSE_WIKI: Site = Site {
    image: DOCKER,
    install: concat!(include_str!("compose.sh"), include_str!("compose_wiki.sh")),
    list_writes: "docker exec wiki-db-1 mysql -uwiki -pwiki -N wiki --execute 'select page_title from page'",
    use_relay: "",
    uploads: "/srv/wiki/images",
    ..MEDIAWIKI
};

/// Debian's Miniflux in Compose, on PostgreSQL and behind Traefik. Each text is the title of a category.
pub(crate) const COMPOSE_FEEDS: Site = Site {
    install: concat!(include_str!("compose.sh"), include_str!("compose_feeds.sh")),
    title: "Miniflux",
    form_path: "/v1/categories",
    form: "title",
    api_login: "me:a-long-password@",
    session: [
        r#"token=$(browse '' | sed -n 's/.*name="csrf" value="\([^"]*\)".*/\1/p')
        browse login -d 'username=me&password=a-long-password' --data-urlencode "csrf=$token""#,
        "browse unread | grep -c /logout",
    ],
    list_writes: "docker exec feeds-db-1 psql --username feeds --tuples-only --no-align postgres --command 'select title from categories'",
    uploads: "/opt/feeds/letsencrypt",
    ..COMPOSE_SHOP
};

/// The same, with Traefik in a project of its own.
pub(crate) const BEHIND_SHARED_PROXY: Site = Site {
    install: concat!(include_str!("compose.sh"), include_str!("compose_shared_proxy.sh")),
    uploads: "/opt/feeds/uploads",
    ..COMPOSE_FEEDS
};

/// The same without Compose.
pub(crate) const KAMAL: Site =
    Site { install: concat!(include_str!("compose.sh"), include_str!("kamal.sh")), ..COMPOSE_FEEDS };

impl Site {
    /// The same site on machines with other packages.
    pub(crate) const fn on(self, image: Image) -> Self {
        Self { image, ..self }
    }

    /// Boots what docs/deploy.md asks for: web1, which serves this site; web2, set up in the same way; and an empty tiny.
    /// None of them has stead. Returns once a visitor is served.
    pub(crate) fn boot(&'static self, world: &mut World) -> anyhow::Result<(Laptop, Visitor)> {
        let laptop = Laptop::boot(world)?;
        for name in ["web1", "web2"] {
            self.add_server(world, &laptop, name)?;
        }
        world.add("tiny", &SERVER)?;
        let mut visitor = Visitor::start(&laptop, self);
        visitor.check_undisturbed("before stead", "web1")?;
        Ok((laptop, visitor))
    }

    /// Boots a new machine, and sets this site up on it.
    pub(crate) fn add_server(
        &self,
        world: &mut World,
        laptop: &Laptop,
        name: &'static str,
    ) -> anyhow::Result<Shell> {
        let server = world.add(name, &self.image)?;
        self.install_on(laptop, &server, name).map(|()| server)
    }

    pub(crate) fn install_on(&self, laptop: &Laptop, server: &Shell, name: &str) -> anyhow::Result<()> {
        laptop.shell.run(&format!("scp ca/www.pem ca/www.key ca/root.pem {name}:/etc/ssl/"))?;
        server.run(&[include_str!("nginx.sh"), self.install].concat()).map(drop)
    }
}
