//! `stead protect` puts one running server on two, without a change of the operator's files. Then that server loses power.

use super::HOLDER;
use crate::host::{bash, output_of, until};
use crate::image::{Image, SERVER};
use crate::laptop::{self, Laptop, PATIENCE_SECONDS};
use crate::machine::Shell;
use crate::sites::{COMPOSE_BLOG, COMPOSE_SHOP, MEDIAWIKI, NOTES, SHOP_BEHIND_CADDY, Site, WORDPRESS};
use crate::visitor::Visitor;
use crate::world::World;
use anyhow::ensure;
use std::time::{Duration, Instant};

const PROTECT: &str =
    "stead protect root@web1 --standby root@web2 --witness root@tiny --dns rfc2136 --dns-server 10.90.1.2";
const WAIT_MAX: Duration = Duration::from_secs(30);
const TOOK_MAX: Duration = Duration::from_secs(600);
const LOG_IN: &str =
    "curl -sS --cacert ca/trusted.pem -c cookies -d 'log=me&pwd=blog' https://www.example.org/wp-login.php";
const IS_LOGGED_IN: &str = "curl -sS --cacert ca/trusted.pem -b cookies https://www.example.org/wp-admin/profile.php | grep -c 'Log Out'";

/// An empty server whose apt has what the sites need.
const EMPTY: Image = Image::offering(
    "empty",
    "docker.io docker-cli docker-compose nginx php-fpm php-mysql mariadb-server wordpress wordpress-theme-twentytwentythree \
     postgresql python3-django python3-psycopg2 gunicorn sqlite3",
);

const EMPTY_WITHOUT_NGINX: Image = Image::offering(
    "empty-without-nginx",
    "apache2 libapache2-mod-php php-mysql mariadb-server mediawiki caddy postgresql python3-django python3-psycopg2 gunicorn",
);

/// Each container image has a name, packages and further paths.
type Packed = (&'static str, &'static str, &'static str);
const TOOLS: &str = "dash coreutils findutils grep sed mawk";
const NGINX: Packed = ("nginx", "dash", "/usr/sbin/nginx /etc/nginx");

pub(super) struct Case {
    site: &'static Site,
    standby: &'static Image,
    /// The system that has the files of its container images.
    packed: (&'static Image, &'static [Packed]),
    /// The operator's own files.
    own_files: &'static str,
}

pub(super) const COMPOSE_SHOP_IMAGES: &[Image] =
    &[laptop::IMAGE, COMPOSE_SHOP.image, super::jobs::SITE.image, EMPTY, SERVER];
pub(super) const COMPOSE_SHOP_CASE: Case = Case {
    site: &COMPOSE_SHOP,
    standby: &EMPTY,
    packed: (
        &super::jobs::SITE.image,
        &[
            NGINX,
            (
                "postgres",
                "busybox-static",
                "/usr/lib/postgresql /usr/share/postgresql /usr/bin/flock /usr/share/zoneinfo/UTC /usr/share/zoneinfo/Etc",
            ),
            (
                "shop",
                "dash python3-minimal",
                "/usr/bin/sleep /usr/lib/python3 /usr/lib/python3.* /usr/share/zoneinfo/UTC /usr/share/zoneinfo/Etc",
            ),
        ],
    ),
    own_files: "/root/shop/.env /root/shop/compose.yaml /root/shop/nginx.conf",
};

pub(super) const COMPOSE_BLOG_IMAGES: &[Image] =
    &[laptop::IMAGE, COMPOSE_BLOG.image, WORDPRESS.image, SERVER];
pub(super) const COMPOSE_BLOG_CASE: Case = Case {
    site: &COMPOSE_BLOG,
    standby: &COMPOSE_BLOG.image,
    packed: (
        &WORDPRESS.image,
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
    own_files: "/srv/blog/docker-compose.yml /srv/blog/nginx.conf",
};

pub(super) const BLOG_IMAGES: &[Image] = &[laptop::IMAGE, WORDPRESS.image, EMPTY, SERVER];
pub(super) const BLOG_CASE: Case = native(&WORDPRESS, &EMPTY, "/etc/nginx/sites-enabled/site");
pub(super) const NOTES_IMAGES: &[Image] = &[laptop::IMAGE, NOTES.image, EMPTY, SERVER];
pub(super) const NOTES_CASE: Case = native(&NOTES, &EMPTY, "/etc/nginx/sites-enabled/site");
pub(super) const SHOP_IMAGES: &[Image] =
    &[laptop::IMAGE, SHOP_BEHIND_CADDY.image, EMPTY_WITHOUT_NGINX, SERVER];
pub(super) const SHOP_CASE: Case =
    native(&SHOP_BEHIND_CADDY, &EMPTY_WITHOUT_NGINX, "/etc/caddy/Caddyfile /etc/systemd/system/shop.service");
pub(super) const WIKI_IMAGES: &[Image] = &[laptop::IMAGE, MEDIAWIKI.image, EMPTY_WITHOUT_NGINX, SERVER];
pub(super) const WIKI_CASE: Case =
    native(&MEDIAWIKI, &EMPTY_WITHOUT_NGINX, "/etc/apache2/sites-enabled/site.conf");

const fn native(site: &'static Site, standby: &'static Image, own_files: &'static str) -> Case {
    Case { site, standby, packed: (&SERVER, &[]), own_files }
}

struct Scene {
    case: &'static Case,
    laptop: Laptop,
    visitor: Visitor,
    web1: Shell,
    checksums: String,
}

pub(super) fn play(world: &mut World, case: &'static Case) -> anyhow::Result<()> {
    let mut scene = Scene::boot(world, case)?;
    scene.laptop.enter("stead protect root@web1 --check")?;
    let begun = Instant::now();
    let mut screen = scene.laptop.try_to_enter(PROTECT)?;
    if screen.text.contains("One change is left for you") {
        ensure!(screen.exit_code == Some(3) && screen.text.contains(", line "), "it does not name the line");
        scene.web1.run(case.site.use_relay)?;
        screen = scene.laptop.try_to_enter(PROTECT)?;
    }
    ensure!(screen.text.contains("a drill has passed"), "`protect` has not finished");
    ensure!(screen.exit_code == Some(0), "`stead away` does not say yes");
    let (took, server) = (begun.elapsed(), scene.visitor.wait_until_served()?);
    scene.visitor.report("during `stead protect`");
    let waits = scene.visitor.waits();
    println!("it took {} s, and the visitor waited for {waits:.1?}", took.as_secs());
    ensure!(server == "web1" && took <= TOOK_MAX && waits.iter().all(|wait| *wait <= WAIT_MAX));
    scene.lose_first_server(world)?;
    scene.unprotect(world)
}

/// Ctrl-C comes a moment after the beginning of each step.
pub(super) fn interrupt(world: &mut World, case: &'static Case) -> anyhow::Result<()> {
    let mut scene = Scene::boot(world, case)?;
    for step in 1..=7 {
        let said = scene.laptop.shell.run(&format!(
            "set -m; {PROTECT} --yes > log 2>&1 &
            until grep -q 'Step {step} of' log || ! kill -0 $!; do sleep 0.1; done
            sleep 1.5; kill -INT -- -$! || true; ! wait $!; cat log"
        ))?;
        print!("{said}");
        ensure!(
            said.contains(&format!("Step {step} of")) && !said.contains("a drill has passed"),
            "step {step} was not interrupted"
        );
        scene.visitor.wait_until_served()?;
        scene.visitor.report(&format!("until Ctrl-C in step {step}"));
    }
    let said = scene.laptop.try_to_enter(PROTECT)?.text;
    ensure!(said.contains("a drill has passed"), "`protect` has not finished");
    ensure!(said.contains("followed both times"), "the drill has left the database out");
    scene.lose_first_server(world)
}

impl Scene {
    fn boot(world: &mut World, case: &'static Case) -> anyhow::Result<Self> {
        let (laptop, web1) = (Laptop::boot(world)?, world.add("web1", &case.site.image)?);
        let (from, to) =
            (world.images.root(case.packed.0), world.machine("web1")?.root.join("var/tmp/images"));
        for (name, packages, paths) in case.packed.1 {
            let mut pack = bash(include_str!("../sites/pack.sh"));
            output_of(
                pack.env("FROM", &from)
                    .env("TO", to.join(name))
                    .env("PACKAGES", packages)
                    .env("PATHS", paths),
            )?;
        }
        case.site.install_on(&laptop, &web1, "web1")?;
        // The machines' own repository, the default page of nginx, and packages of the image that this site does not use.
        let unused = if case.site.title == NOTES.title {
            "pg_dropcluster --stop $(ls /etc/postgresql) main; apt-mark auto postgresql python3-psycopg2"
        } else {
            ""
        };
        let tidy = "mv /srv/packages /var/cache/; sed -i s,/srv/,/var/cache/, /etc/apt/sources.list; rm -rf /var/www/html";
        web1.run(&format!("{tidy}; {unused}"))?;
        world.add("web2", case.standby)?;
        world.add("tiny", &SERVER)?;
        laptop.wait_for("curl --silent --fail --cacert ca/trusted.pem https://www.example.org/")?;
        let mut visitor = Visitor::start(&laptop, case.site);
        visitor.check_undisturbed("before stead", "web1")?;
        if case.site.title == WORDPRESS.title {
            laptop.shell.run(&format!("{LOG_IN}; {IS_LOGGED_IN}"))?;
        }
        let checksums = web1.run(&format!("sha256sum {}", case.own_files))?;
        Ok(Self { case, laptop, visitor, web1, checksums })
    }

    fn lose_first_server(&mut self, world: &mut World) -> anyhow::Result<()> {
        let (Case { site, own_files, packed, .. }, web2) = (self.case, world.machine("web2")?.shell()?);
        ensure!(
            self.web1.run(&format!("sha256sum {own_files}"))? == self.checksums,
            "a file of the operator's has changed"
        );
        self.laptop.wait_for("stead status")?;
        self.web1.run(&format!(
            "cd {}; setpriv --reuid www-data --regid www-data --clear-groups touch photo",
            site.uploads
        ))?;
        until("the upload is copied", PATIENCE_SECONDS, || web2.run(&format!("ls {}/photo", site.uploads)))?;
        if !packed.1.is_empty() {
            let running = web2.run("docker ps --format '{{.Names}}'")?;
            ensure!(running.lines().all(|name| name.ends_with("-db-1")), "the standby runs {running}");
            // A container of another network reaches the address, and gets no answer.
            let port = if site.title == WORDPRESS.title { 3306 } else { 5432 };
            // MariaDB speaks first, and PostgreSQL answers this request for TLS.
            let stranger = format!(
                "timeout 5 bash -c 'exec 3<> /dev/tcp/10.213.213.1/{port}; printf \"\\0\\0\\0\\10\\4\\322\\26\\57\" >&3; head -c 1 <&3' | wc -c"
            );
            let inside = |network: &str| {
                self.web1.run(&format!(
                    "id=$(docker run --detach --rm --network {network} --entrypoint /usr/bin/sh nginx -c 'while :; do :; done'); trap 'docker kill $id > /dev/null' EXIT
                    {{ nsenter --net --target $(docker inspect --format '{{{{.State.Pid}}}}' $id) {stranger}; }} || true"
                ))
            };
            let answers = [inside("bridge")?, inside("$(docker network ls --quiet --filter label=stead)")?];
            ensure!(
                answers == ["0\n", "1\n"],
                "a stranger and the project have got {answers:?} bytes from the database"
            );
        }

        println!("web1 loses power");
        world.machine("web1")?.lose_power()?;
        let server = self.visitor.wait_until_served()?;
        self.visitor.report("after the loss of power");
        ensure!(server == "web2", "the site is served by {server}");
        if site.title == WORDPRESS.title {
            self.laptop.wait_for(IS_LOGGED_IN)?;
        }
        // SQLite may lose its last seconds.
        if site.title == NOTES.title { Ok(()) } else { self.visitor.check_writes(site, &web2) }
    }

    /// web1 comes back first, and gets the site again.
    fn unprotect(&mut self, world: &mut World) -> anyhow::Result<()> {
        let Case { site, own_files, .. } = self.case;
        world.machine("web1")?.boot()?;
        if site.title != NOTES.title {
            self.laptop.wait_for_status("/databases/0/state", "protected")?;
        }
        self.laptop.wait_for("stead move www --to web1")?;
        self.laptop.wait_for_status(HOLDER, "web1")?;
        self.visitor.wait_until_served()?;
        self.visitor.report("during the return of web1");
        self.laptop.wait_for("stead unprotect --check")?;
        self.laptop.enter("stead unprotect")?;
        self.visitor.wait_until_served()?;
        self.visitor.report("during `stead unprotect`");
        world.machine("web1")?.reboot()?;
        let (web1, server) = (world.machine("web1")?.shell()?, self.visitor.wait_until_served()?);
        ensure!(server == "web1" && web1.run(&format!("sha256sum {own_files}"))? == self.checksums);
        let left = web1.run("find /srv /root /etc/systemd -name '*override.yaml' -o -name 'stead*' ! -path '/srv/blog/db/*'; docker network ls --quiet --filter label=stead || true")?;
        ensure!(left.is_empty(), "stead has left {left}");
        if site.title == NOTES.title { Ok(()) } else { self.visitor.check_writes(site, &web1) }
    }
}
