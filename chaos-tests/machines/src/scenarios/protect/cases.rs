//! The sites that `stead protect` is tried on.

use super::restored::CLOUD;
use crate::host::{bash, output_of, until};
use crate::image::{Image, SERVER};
use crate::laptop::{self, Laptop, PATIENCE_SECONDS};
use crate::machine::Shell;
use crate::sites::{self, Site};
use crate::world::World;
use anyhow::ensure;

/// The machine's own repository would be no part of the site.
pub(super) const MOVE_REPOSITORY: &str =
    "mv /srv/packages /var/cache/; sed -i s,/srv/,/var/cache/, /etc/apt/sources.list";

/// An empty server whose apt has what the sites need.
const EMPTY: Image =
    Image::offering("empty", "docker.io docker-cli docker-compose nginx gunicorn sqlite3 certbot");

const EMPTY_FOR_BLOG: Image = Image::offering(
    "empty-for-blog",
    "nginx php-fpm php-mysql mariadb-server wordpress wordpress-theme-twentytwentythree",
);

pub(super) const EMPTY_FOR_SHOP: Image =
    Image::offering("empty-for-shop", "nginx postgresql python3-django python3-psycopg2 gunicorn sqlite3");

const EMPTY_WITHOUT_NGINX: Image = Image::offering(
    "empty-without-nginx",
    "apache2 libapache2-mod-php php-mysql mariadb-server mediawiki caddy postgresql python3-django python3-psycopg2 gunicorn valkey-server certbot sqlite3",
);

/// It is never booted. Container images are packed from its files.
const PROGRAMS: Image = Image::with(
    "programs",
    "nginx postgresql busybox-static python3-django python3-psycopg2 gunicorn python3-celery python3-redis redis-server miniflux \
     php-fpm php-mysql mediawiki",
)
.and_from_conda("mysql-server=8.4 mysql-client=8.4 traefik");

/// The few of them that the feeds need.
const FEEDS_PROGRAMS: Image =
    Image::with("feeds", "postgresql busybox-static miniflux").and_from_conda("traefik");

/// Each container image has a name, packages and further paths.
type Packed = (&'static str, &'static str, &'static str);
const TOOLS: &str = "dash coreutils findutils grep sed mawk";
const NGINX: Packed = ("nginx", "dash", "/usr/sbin/nginx /etc/nginx");
const POSTGRES: Packed = (
    "postgres",
    "busybox-static",
    "/usr/lib/postgresql /usr/share/postgresql /usr/bin/flock /usr/share/zoneinfo/UTC /usr/share/zoneinfo/Etc",
);

pub(crate) struct Case {
    pub(super) site: &'static Site,
    standby: &'static Image,
    /// The system that has the files of its container images.
    pub(super) packed: (&'static Image, &'static [Packed]),
    /// The operator's own files.
    pub(super) own_files: &'static str,
    /// The client of its Redis or Valkey, or nothing.
    pub(super) redis: &'static str,
    /// Prints the server of each run of its scheduled job, or is empty: then the site gets `ticks.sh`.
    pub(super) ticks: &'static str,
}

pub(crate) const COMPOSE_IMAGES: &[Image] =
    &[laptop::IMAGE, sites::COMPOSE_SHOP.image, PROGRAMS, EMPTY, SERVER];
pub(crate) const COMPOSE_SHOP: Case = Case {
    packed: (
        &PROGRAMS,
        &[
            NGINX,
            POSTGRES,
            ("redis", "dash", "/usr/bin/redis-*"),
            (
                "shop",
                "dash python3-minimal",
                "/usr/lib/python3 /usr/lib/python3.* /usr/share/zoneinfo/UTC /usr/share/zoneinfo/Etc",
            ),
        ],
    ),
    redis: "docker exec shop-redis-1 redis-cli",
    ticks: "docker exec shop-db-1 psql --username shop --tuples-only --no-align postgres --command 'select server from ticks order by id'",
    ..native(&sites::COMPOSE_SHOP, &EMPTY, "/root/shop/.env /root/shop/compose.yaml /root/shop/nginx.conf")
};

pub(crate) const COMPOSE_FEEDS: Case = Case {
    packed: (
        &PROGRAMS,
        &[POSTGRES, ("miniflux", "dash", "/usr/bin/miniflux"), ("traefik", "dash", "/opt/conda/bin/traefik")],
    ),
    ..native(
        &sites::COMPOSE_FEEDS,
        &sites::COMPOSE_FEEDS.image,
        "/opt/feeds/compose.yaml /opt/feeds/server.yml",
    )
};

pub(crate) const SHARED_PROXY_IMAGES: &[Image] =
    &[laptop::IMAGE, sites::COMPOSE_FEEDS.image, FEEDS_PROGRAMS, SERVER];
pub(crate) const SHARED_PROXY: Case = Case {
    packed: (&FEEDS_PROGRAMS, COMPOSE_FEEDS.packed.1),
    ..native(
        &sites::BEHIND_SHARED_PROXY,
        &sites::COMPOSE_FEEDS.image,
        "/opt/feeds/compose.yaml /opt/proxy/compose.yaml",
    )
};

pub(crate) const KAMAL: Case =
    Case { site: &sites::KAMAL, own_files: "/usr/local/bin/run-proxy", ..SHARED_PROXY };

pub(crate) const COMPOSE_WIKI: Case = Case {
    packed: (
        &PROGRAMS,
        &[
            NGINX,
            (
                "mysql",
                TOOLS,
                "/opt/conda/bin/mysql /opt/conda/bin/mysqld /opt/conda/bin/mysqldump /opt/conda/bin/my_print_defaults /opt/conda/lib/*.so* /opt/conda/lib/plugin /opt/conda/share/mysql",
            ),
            (
                "mediawiki",
                "dash",
                "/usr/bin/cat /usr/bin/php?.* /usr/sbin/php-fpm* /usr/lib/php /etc/php /usr/share/mediawiki /usr/share/zoneinfo",
            ),
        ],
    ),
    ..native(
        &sites::COMPOSE_WIKI,
        &sites::COMPOSE_WIKI.image,
        "/srv/wiki/compose.yml /srv/wiki/LocalSettings.php",
    )
};

pub(crate) const COMPOSE_BLOG_IMAGES: &[Image] =
    &[laptop::IMAGE, sites::COMPOSE_BLOG.image, sites::WORDPRESS.image, SERVER];
pub(crate) const COMPOSE_BLOG: Case = Case {
    packed: (
        &sites::WORDPRESS.image,
        &[
            NGINX,
            (
                "mariadb",
                TOOLS,
                "/usr/sbin/mariadbd /usr/bin/mariadb /usr/bin/mariadb-dump /usr/bin/mariadb-install-db /usr/bin/my_print_defaults /usr/bin/hostname /usr/bin/resolveip /usr/share/mariadb",
            ),
            (
                "wordpress",
                "dash",
                "/usr/sbin/php-fpm* /usr/lib/php /etc/php /usr/share/wordpress /usr/share/php /usr/share/zoneinfo",
            ),
        ],
    ),
    ..native(
        &sites::COMPOSE_BLOG,
        &sites::COMPOSE_BLOG.image,
        "/srv/blog/docker-compose.yml /srv/blog/nginx.conf",
    )
};

pub(crate) const BLOG_IMAGES: &[Image] = &[laptop::IMAGE, sites::WORDPRESS.image, EMPTY_FOR_BLOG, SERVER];
pub(crate) const BLOG: Case = native(&sites::WORDPRESS, &EMPTY_FOR_BLOG, "/etc/nginx/sites-enabled/site");
pub(crate) const NOTES_IMAGES: &[Image] = &[laptop::IMAGE, sites::NOTES_WITH_CERTBOT.image, EMPTY, SERVER];
pub(crate) const NOTES: Case =
    native(&sites::NOTES_WITH_CERTBOT, &EMPTY, "/etc/nginx/sites-enabled/site /etc/letsencrypt/live/*/*.pem");
pub(crate) const SHOP_IMAGES: &[Image] =
    &[laptop::IMAGE, sites::SHOP_BEHIND_CADDY.image, EMPTY_WITHOUT_NGINX, SERVER];
pub(crate) const SHOP: Case = Case {
    redis: "valkey-cli",
    ..native(
        &sites::SHOP_BEHIND_CADDY,
        &EMPTY_WITHOUT_NGINX,
        "/etc/caddy/Caddyfile /etc/systemd/system/shop.service",
    )
};
pub(crate) const SHOP_BEHIND_NGINX_IMAGES: &[Image] =
    &[laptop::IMAGE, sites::SHOP.image, EMPTY_FOR_SHOP, SERVER];
pub(crate) const SHOP_BEHIND_NGINX: Case = native(&sites::SHOP, &EMPTY_FOR_SHOP, "/srv/shop/settings.py");
pub(crate) const SHOP_AND_CLOUD_IMAGES: &[Image] =
    &[laptop::IMAGE, sites::SHOP.image, EMPTY_FOR_SHOP, SERVER, CLOUD];
pub(crate) const COMPOSE_BLOG_AND_CLOUD_IMAGES: &[Image] =
    &[laptop::IMAGE, sites::COMPOSE_BLOG.image, sites::WORDPRESS.image, SERVER, CLOUD];
pub(crate) const BLOG_AND_CLOUD_IMAGES: &[Image] =
    &[laptop::IMAGE, sites::WORDPRESS.image, EMPTY_FOR_BLOG, SERVER, CLOUD];
const SHOP_WITH_RSYNC: Site = sites::SHOP.on(Image::with("shop-with-rsync", SHOP_AND_RSYNC));
const EMPTY_WITH_RSYNC: Image = Image::offering("empty-with-rsync", SHOP_AND_RSYNC);
const SHOP_AND_RSYNC: &str = "nginx postgresql python3-django python3-psycopg2 gunicorn sqlite3 rsync";
pub(crate) const LARGE_SHOP_IMAGES: &[Image] =
    &[laptop::IMAGE, SHOP_WITH_RSYNC.image, EMPTY_WITH_RSYNC, SERVER];
pub(crate) const LARGE_SHOP: Case = native(&SHOP_WITH_RSYNC, &EMPTY_WITH_RSYNC, "/srv/shop/settings.py");
const EMPTY_FOR_STORES: Image = Image::offering("empty-for-stores", sites::STORES_PACKAGES);
pub(crate) const ALL_STORES_IMAGES: &[Image] =
    &[laptop::IMAGE, sites::SHOP_WITH_ALL_STORES.image, EMPTY_FOR_STORES, SERVER];
pub(crate) const ALL_STORES: Case =
    native(&sites::SHOP_WITH_ALL_STORES, &EMPTY_FOR_STORES, "/srv/shop/settings.py");
pub(crate) const WIKI_IMAGES: &[Image] =
    &[laptop::IMAGE, sites::MEDIAWIKI.image, EMPTY_WITHOUT_NGINX, SERVER];
pub(crate) const WIKI: Case = native(
    &sites::MEDIAWIKI,
    &EMPTY_WITHOUT_NGINX,
    "/etc/apache2/sites-enabled/site.conf /etc/letsencrypt/live/*/*.pem",
);

const fn native(site: &'static Site, standby: &'static Image, own_files: &'static str) -> Case {
    Case { site, standby, packed: (&SERVER, &[]), own_files, redis: "", ticks: "" }
}

/// The laptop's CA stands for a public one, which a real server trusts.
pub(super) fn trust_ca(laptop: &Laptop, server: &Shell) -> anyhow::Result<()> {
    let root = laptop.shell.run("cat ca/root.pem")?;
    server.run(&format!(
        "mkdir -p /etc/ssl/certs /usr/local/share/ca-certificates
        echo '{root}' | tee /usr/local/share/ca-certificates/laptop.crt >> /etc/ssl/certs/ca-certificates.crt"
    ))?;
    Ok(())
}

impl Case {
    /// Boots a machine that serves the site.
    pub(super) fn add_first_server(
        &self,
        world: &mut World,
        laptop: &Laptop,
        name: &'static str,
    ) -> anyhow::Result<Shell> {
        let server = world.add(name, &self.site.image)?;
        let (from, to) = (world.images.root(self.packed.0), world.machine(name)?.root.join("var/tmp/images"));
        for (image, packages, paths) in self.packed.1 {
            let mut pack = bash(include_str!("../../sites/pack.sh"));
            output_of(
                pack.env("FROM", &from)
                    .env("TO", to.join(image))
                    .env("PACKAGES", packages)
                    .env("PATHS", paths),
            )?;
        }
        self.site.install_on(laptop, &server, name)?;
        remove_what_is_not_the_site(&server)?;
        Ok(server)
    }

    pub(super) fn add_standby(
        &self,
        world: &mut World,
        laptop: &Laptop,
        name: &'static str,
    ) -> anyhow::Result<Shell> {
        let standby = world.add(name, self.standby)?;
        trust_ca(laptop, &standby)?;
        Ok(standby)
    }

    /// `then` is another command.
    pub(super) fn put_in_redis(&self, server: &Shell, key: &str, then: &str) -> anyhow::Result<()> {
        if !self.redis.is_empty() {
            server.run(&format!("{0} set {key} yes; {0} {then}", self.redis))?;
        }
        Ok(())
    }

    pub(super) fn expect_in_redis(&self, server: &Shell, key: &str) -> anyhow::Result<()> {
        if !self.redis.is_empty() {
            let value = until("Redis answers", PATIENCE_SECONDS, || {
                server.run(&format!("{} -e get {key}", self.redis))
            })?;
            ensure!(value == "yes\n", "Redis has lost the key {key:?}");
        }
        Ok(())
    }
}

/// A holder must have nothing that the site does not cover: here the machine's repository, and the default page of nginx.
pub(super) fn remove_what_is_not_the_site(server: &Shell) -> anyhow::Result<()> {
    server.run(&format!("{MOVE_REPOSITORY}; rm -rf /var/www/html")).map(drop)
}
