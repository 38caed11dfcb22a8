//! The scenarios. To add one, write a function that fails if stead does not do what its manual says, and list it here.

mod by_hand;
mod data;
mod domains;
mod emulation;
mod everyday;
mod hostile;
mod jobs;
mod mirror;
mod mistakes;
mod outages;
mod planned_moves;
mod protect;
mod recovery;
mod release;
mod small_server;
mod sqlite;
mod standby;
mod stock_kernel;
mod tunnel;
mod user_units;

use crate::image::{Debian, Image, SERVER};
use crate::laptop;
use crate::sites::{SHOP, THREE_APPLICATIONS, WORDPRESS};
use crate::world::World;
use protect::browsers::{self, Address};
use protect::cases;
use protect::restored::Place;

#[derive(Debug)]
pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    pub(crate) about: &'static str,
    /// The releases of Debian on which it runs.
    pub(crate) on: &'static [Debian],
    /// The images of its machines.
    pub(crate) images: &'static [Image],
    /// Programs of the host, beyond those that all scenarios need.
    pub(crate) needs: &'static [&'static str],
    pub(crate) play: fn(&mut World) -> anyhow::Result<()>,
}

const BOTH: &[Debian] = &[Debian::Bookworm, Debian::Trixie];
const WITH_WORDPRESS: &[Image] = &[laptop::IMAGE, WORDPRESS.image, SERVER];
const WITH_SHOP: &[Image] = &[laptop::IMAGE, SHOP.image, SERVER];

const DEPLOY: &str = "stead deploy root@web1 root@web2 --witness root@tiny --site site.toml";
const SERVERS: [&str; 3] = ["web1", "web2", "tiny"];
/// Places in `stead status --json`.
const HEALTH: &str = "/health";
const HOLDER: &str = "/endpoints/0/holder";

pub(crate) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "readme",
        about: "The README's commands beside a running blog; then its server loses power",
        on: BOTH,
        images: cases::BLOG_IMAGES,
        needs: &[],
        play: protect::follow_readme,
    },
    Scenario {
        name: "by-hand",
        about: "The same with `stead deploy` and a site.toml from the examples",
        on: BOTH,
        images: WITH_WORDPRESS,
        needs: &[],
        play: by_hand::play,
    },
    Scenario {
        name: "wordpress",
        about: "The blog's MariaDB and uploads survive a loss of power and reboots",
        on: BOTH,
        images: WITH_WORDPRESS,
        needs: &[],
        play: |world| data::play(world, &WORDPRESS),
    },
    Scenario {
        name: "postgresql",
        about: "The same with a Django application on PostgreSQL",
        on: BOTH,
        images: WITH_SHOP,
        needs: &[],
        play: |world| data::play(world, &SHOP),
    },
    on_trixie(
        "maintained-copy",
        "MariaDB's copy gets FLUSH PRIVILEGES, and then the primary restarts",
        WITH_WORDPRESS,
        everyday::maintain_copy,
    ),
    on_trixie(
        "package-upgrade",
        "dpkg stops the primary for an upgrade",
        WITH_WORDPRESS,
        everyday::upgrade_package,
    ),
    on_trixie(
        "reloaded-rules",
        "The servers reload their nftables rules during a forwarded download",
        WITH_WORDPRESS,
        everyday::reload_rules,
    ),
    on_trixie(
        "deleted-uploads",
        "The uploads get `rm -rf`, on the standby and on the holder",
        WITH_WORDPRESS,
        everyday::delete_uploads,
    ),
    on_trixie(
        "recreated-sqlite",
        "An empty SQLite database takes the place of the holder's",
        WITH_SHOP,
        everyday::recreate_sqlite,
    ),
    on_trixie("hung-postmaster", "PostgreSQL accepts no new session", WITH_SHOP, everyday::hang_postmaster),
    on_trixie(
        "paused-copy",
        "PostgreSQL's copy has a lower max_connections than the primary",
        WITH_SHOP,
        everyday::pause_copy,
    ),
    on_trixie(
        "bypassed-relay",
        "The application connects to PostgreSQL's own port",
        WITH_SHOP,
        everyday::bypass_relay,
    ),
    on_trixie(
        "guessed-logins",
        "A stranger tries user names at an sshd that writes no btmp",
        WITH_SHOP,
        everyday::guess_logins,
    ),
    Scenario {
        name: "leave-wordpress",
        about: "`stead unprotect` leaves the blog on one server, also after a reboot",
        on: &[Debian::Trixie],
        images: WITH_WORDPRESS,
        needs: &[],
        play: |world| everyday::leave(world, &WORDPRESS),
    },
    Scenario {
        name: "leave-postgresql",
        about: "The same with the Django application",
        on: &[Debian::Bookworm],
        images: WITH_SHOP,
        needs: &[],
        play: |world| everyday::leave(world, &SHOP),
    },
    on_trixie(
        "replace-server",
        "The guide for replacing a dead server, word for word",
        WITH_SHOP,
        recovery::replace_server,
    ),
    on_trixie(
        "new-servers",
        "`stead deploy` adds a server, and replaces an isolated one",
        WITH_SHOP,
        recovery::bring_new_servers,
    ),
    on_trixie(
        "all-lost",
        "The guide for the loss of all servers, word for word",
        WITH_SHOP,
        recovery::lose_all_servers,
    ),
    on_trixie(
        "standby",
        "Twelve differently broken standbys, and what `stead away` says",
        WITH_WORDPRESS,
        standby::break_standbys,
    ),
    on_trixie(
        "ordinary-life",
        "Thirty minutes of WordPress, MediaWiki and DokuWiki raise no alarm",
        &[laptop::IMAGE, THREE_APPLICATIONS.image, SERVER],
        standby::live_ordinarily,
    ),
    on_trixie(
        "downtime",
        "Five kinds of outage: the report's downtime beside a visitor's",
        WITH_WORDPRESS,
        outages::count_downtime,
    ),
    on_trixie(
        "alarms",
        "Pings to a monitor stop with the site, and the last server calls for help",
        WITH_SHOP,
        outages::raise_alarms,
    ),
    on_trixie(
        "hostile",
        "An intruder has root on the standby, the leader and the holder",
        WITH_SHOP,
        hostile::play,
    ),
    on_trixie(
        "quarantined-mariadb",
        "A quarantine takes the rights of MariaDB's copy, and gives them back",
        WITH_WORDPRESS,
        hostile::play_with_mariadb,
    ),
    // These two take longest, so the others run beside them.
    on_trixie(
        "protect-interrupted",
        "Ctrl-C, a lost connection and an edited site.toml in each step of `stead protect`",
        cases::COMPOSE_BLOG_IMAGES,
        |world| protect::interrupted::interrupt(world, &cases::COMPOSE_BLOG),
    ),
    on_trixie(
        "protect-undone",
        "`stead unprotect` after Ctrl-C in each later step of `stead protect`",
        cases::COMPOSE_BLOG_IMAGES,
        |world| protect::interrupted::undo(world, &cases::COMPOSE_BLOG),
    ),
    on_trixie(
        "protect-compose-shop",
        "`stead protect` for Django, Celery, PostgreSQL, Redis and SQLite in Compose",
        cases::COMPOSE_IMAGES,
        |world| protect::play(world, &cases::COMPOSE_SHOP),
    ),
    on_trixie(
        "protect-compose-blog",
        "The same for WordPress and MariaDB in Compose",
        cases::COMPOSE_BLOG_IMAGES,
        |world| protect::play(world, &cases::COMPOSE_BLOG),
    ),
    on_trixie(
        "protect-compose-wiki",
        "The same for MediaWiki and MySQL in Compose",
        cases::COMPOSE_IMAGES,
        |world| protect::play(world, &cases::COMPOSE_WIKI),
    ),
    on_trixie(
        "protect-compose-feeds",
        "The same for Miniflux and PostgreSQL behind Traefik",
        cases::COMPOSE_IMAGES,
        |world| protect::play(world, &cases::COMPOSE_FEEDS),
    ),
    on_trixie("protect-blog", "The same for Debian's WordPress", cases::BLOG_IMAGES, |world| {
        protect::play(world, &cases::BLOG)
    }),
    on_trixie(
        "protect-shop",
        "The same for Django, PostgreSQL and Valkey behind Caddy",
        cases::SHOP_IMAGES,
        |world| protect::play(world, &cases::SHOP),
    ),
    on_trixie(
        "protect-wiki",
        "The same for MediaWiki on Apache, with certbot",
        cases::WIKI_IMAGES,
        |world| protect::play(world, &cases::WIKI),
    ),
    on_trixie(
        "protect-notes",
        "The same for four SQLite databases and certbot",
        cases::NOTES_IMAGES,
        |world| protect::play(world, &cases::NOTES),
    ),
    on_trixie(
        "certbot",
        "certbot gives a protected site a new name",
        cases::NOTES_IMAGES,
        protect::certbot::play,
    ),
    on_trixie(
        "protect-closed",
        "The standby of a private site is as closed as the first server",
        cases::NOTES_IMAGES,
        protect::closed::play,
    ),
    on_trixie(
        "protect-replaced",
        "`stead protect --replace` gives the shop in Compose a new server",
        cases::COMPOSE_IMAGES,
        |world| protect::replace(world, &cases::COMPOSE_SHOP),
    ),
    on_trixie(
        "protect-grown",
        "A protected server gets a second project: `stead away` says no, and a second `stead protect` covers it",
        cases::SHARED_PROXY_IMAGES,
        protect::grown::play,
    ),
    on_trixie(
        "protect-docker-run",
        "Containers of `docker run`, as Kamal lays them out, are protected without a restart, deployed again, and given back",
        cases::SHARED_PROXY_IMAGES,
        protect::docker_run::play,
    ),
    on_trixie(
        "protect-floating",
        "A floating IP: `stead unprotect` with and without a mesh, and a revoked token",
        cases::SHOP_BEHIND_NGINX_IMAGES,
        protect::floating::play,
    ),
    on_trixie(
        "protect-roundcube",
        "Roundcube, as a public guide sets it up, is protected, loses power, and is given back",
        protect::guides::IMAGES,
        |world| protect::guides::play(world, &protect::guides::ROUNDCUBE),
    ),
    on_trixie("protect-trac", "The same for Trac with a deploy user", protect::guides::IMAGES, |world| {
        protect::guides::play(world, &protect::guides::TRAC)
    }),
    on_trixie(
        "protect-large",
        "`stead protect` for a site with 2 GB of uploads is timed beside rsync",
        cases::LARGE_SHOP_IMAGES,
        protect::large::play,
    ),
    on_trixie(
        "protect-rehearsed",
        "A site that lacks a file, and five broken standbys, fail the rehearsal; the live server stays as it was",
        cases::SHOP_BEHIND_NGINX_IMAGES,
        protect::rehearsed::play,
    ),
    on_trixie(
        "protect-busy",
        "A gallery with constant uploads passes its rehearsals; workers that fail or hang there make `stead away` say no",
        cases::SHOP_BEHIND_NGINX_IMAGES,
        protect::busy::play,
    ),
    on_trixie(
        "protect-defaults",
        "Maintenance, a cold backup, a reloaded and an emptied database, and backups on the last server lose nothing",
        cases::SHOP_BEHIND_NGINX_IMAGES,
        protect::defaults::play,
    ),
    on_trixie(
        "protect-power-cuts",
        "Ten power cuts under a visitor who writes to every kind of store; none loses more than `stead status` has said",
        cases::ALL_STORES_IMAGES,
        protect::power_cuts::play,
    ),
    on_trixie(
        "protect-unattended",
        "Twenty-five faults in a row under a writing visitor; without a command, the site serves, and the mesh is whole again",
        cases::COMPOSE_BLOG_IMAGES,
        protect::unattended::play,
    ),
    // The longest of its group comes first.
    on_trixie(
        "life-deployments",
        "Thirty migrations without `stead sync`, and a power cut after each Yes of `stead away`",
        cases::SHOP_BEHIND_NGINX_IMAGES,
        protect::life::deployments::play,
    ),
    on_trixie(
        "life-unit",
        "Ordinary acts on a protected Django site and on its twin; then faults that last",
        cases::SHOP_BEHIND_NGINX_IMAGES,
        |world| protect::life::play(world, &protect::life::OF_UNIT),
    ),
    on_trixie("life-php", "The same for Debian's WordPress", cases::BLOG_IMAGES, |world| {
        protect::life::play(world, &protect::life::OF_PHP)
    }),
    on_trixie("life-compose", "The same for WordPress in Compose", cases::COMPOSE_BLOG_IMAGES, |world| {
        protect::life::play(world, &protect::life::OF_COMPOSE)
    }),
    on_trixie(
        "life-proxy",
        "The same for Miniflux in Compose, behind a shared Traefik",
        cases::SHARED_PROXY_IMAGES,
        |world| protect::life::play(world, &protect::life::OF_SHARED_PROXY),
    ),
    on_trixie(
        "speed-compose",
        "Outages, pages and the idle cost of ten containers on servers 20 ms apart, beside a twin without stead",
        cases::COMPOSE_BLOG_IMAGES,
        |world| protect::speed::play(world, &protect::speed::OF_COMPOSE),
    ),
    on_trixie(
        "speed-native",
        "The same for three units of Django",
        cases::SHOP_BEHIND_NGINX_IMAGES,
        |world| protect::speed::play(world, &protect::speed::OF_NATIVE),
    ),
    on_trixie(
        "manual-native",
        "The Quickstart and \"Something is wrong\", word for word, for Django",
        cases::SHOP_BEHIND_NGINX_IMAGES,
        |world| protect::manual::play(world, &cases::SHOP_BEHIND_NGINX, "/etc/nginx/sites-enabled/site"),
    ),
    on_trixie("manual-compose", "The same for WordPress in Compose", cases::COMPOSE_BLOG_IMAGES, |world| {
        protect::manual::play(world, &cases::COMPOSE_BLOG, "/srv/blog/nginx.conf")
    }),
    on_trixie(
        "browsers-domain",
        "How long Chromium and Firefox wait after a move and a power cut, with HTTP/2 and HTTP/3",
        browsers::IMAGES,
        |world| browsers::play(world, Address::Domain),
    ),
    on_trixie(
        "browsers-floating",
        "The same with `stead protect --floating-ip`",
        browsers::IMAGES,
        |world| browsers::play(world, Address::FloatingIp),
    ),
    on_trixie(
        "standby-stopped",
        "The rehearsal finds the twelve faults of `standby` while the application is stopped there",
        cases::BLOG_IMAGES,
        protect::stopped_standby::play,
    ),
    on_trixie(
        "standby-rehearsing",
        "A takeover in the middle of a rehearsal takes at most a second longer than any other",
        cases::BLOG_IMAGES,
        protect::stopped_standby::take_over,
    ),
    on_trixie(
        "hostile-protected",
        "A web shell and root on a protected site get no root on the standby, and no backup",
        cases::SHOP_AND_CLOUD_IMAGES,
        protect::hostile::play,
    ),
    on_trixie(
        "hostile-replaced",
        "`stead protect --replace` installs the approved release, and nothing that was planted since",
        cases::SHOP_BEHIND_NGINX_IMAGES,
        protect::hostile::replace_standby,
    ),
    on_trixie(
        "restore-shop",
        "All servers are lost, and `stead restore` brings Django and PostgreSQL back from S3",
        cases::SHOP_AND_CLOUD_IMAGES,
        |world| protect::restored::play(world, &cases::SHOP_BEHIND_NGINX, Place::S3),
    ),
    on_trixie(
        "restore-blog",
        "The same for Debian's WordPress, from SFTP and after an interrupted run",
        cases::BLOG_AND_CLOUD_IMAGES,
        |world| protect::restored::play(world, &cases::BLOG, Place::Sftp),
    ),
    on_trixie(
        "restore-compose",
        "The same for WordPress in Compose",
        cases::COMPOSE_BLOG_AND_CLOUD_IMAGES,
        |world| protect::restored::play(world, &cases::COMPOSE_BLOG, Place::S3),
    ),
    on_trixie(
        "story",
        "A power cut, a reboot of all servers, a sync and a drill send at most six notifications",
        cases::SHOP_IMAGES,
        |world| protect::story::play(world, &cases::SHOP),
    ),
    on_trixie(
        "live-check",
        "The operator tries his DNS token and his CA before he deploys",
        &[laptop::IMAGE],
        mistakes::live_check,
    ),
    on_trixie("tunnel", "Only the holder runs the connector of a tunnel", WITH_SHOP, tunnel::play),
    on_trixie("domains", "Two sites in two zones move together", WITH_SHOP, domains::play),
    on_trixie(
        "jobs",
        "Four kinds of job never overlap, through 50 moves and faults",
        &[laptop::IMAGE, jobs::SITE.image, SERVER],
        |world| jobs::play(world, jobs::Ending::Stopped),
    ),
    on_trixie(
        "jobs-frozen",
        "The same if they are frozen when the lease ends, and the successor waits less",
        &[laptop::IMAGE, jobs::SITE.image, SERVER],
        |world| jobs::play(world, jobs::Ending::Frozen),
    ),
    on_trixie(
        "user-units",
        "The services and timers of `systemctl --user` run only on the holder",
        &[laptop::IMAGE, user_units::SITE.image, SERVER],
        user_units::play,
    ),
    on_trixie(
        "sqlite-moves",
        "50 moves of a site with four SQLite databases lose no row",
        WITH_SHOP,
        sqlite::play,
    ),
    on_trixie(
        "planned-moves",
        "A move waits for a slow Redis, and is called off if changes do not arrive",
        &[laptop::IMAGE, crate::sites::NOTES_WITH_REDIS.image, SERVER],
        planned_moves::play,
    ),
    on_trixie(
        "mirror",
        "Gitea, a Maildir, LevelDB, LMDB and SQLite files through moves and power cuts",
        mirror::IMAGES,
        mirror::play,
    ),
    on_trixie(
        "mirror-mistakes",
        "A mirror's findings, a mass deletion, `reject` and `restore`",
        mirror::IMAGES,
        mirror::mistakes,
    ),
    on_trixie(
        "web-shell",
        "A new script in a mirror is reported, and set aside after an isolation",
        mirror::IMAGES,
        mirror::web_shell,
    ),
    on_trixie(
        "sync",
        "Releases reach the standby whole or not at all, and only on an order",
        &[laptop::IMAGE, jobs::SITE.image, SERVER],
        release::sync,
    ),
    on_trixie(
        "large-release",
        "A sync of 100,000 files and 2 GB, whose source loses power",
        WITH_SHOP,
        release::sync_large,
    ),
    on_trixie(
        "rebuilt-server",
        "A rebuilt server gets the approved release, and serves it",
        WITH_SHOP,
        release::rebuild,
    ),
    Scenario {
        name: "late-token",
        about: "The operator deploys without the DNS token, and brings it later",
        on: &[Debian::Trixie],
        images: WITH_SHOP,
        needs: &[],
        play: mistakes::late_token,
    },
    Scenario {
        name: "wrong-check",
        about: "The operator mistypes a health check, at the deployment and later",
        on: &[Debian::Trixie],
        images: WITH_SHOP,
        needs: &[],
        play: mistakes::wrong_check,
    },
    Scenario {
        name: "stock-kernel",
        about: "One server boots Debian 12's own kernel, in QEMU",
        on: &[Debian::Bookworm],
        images: &[laptop::IMAGE, stock_kernel::IMAGE, SERVER],
        needs: &["qemu-system-x86_64", "mkfs.ext4"],
        play: stock_kernel::play,
    },
    Scenario {
        name: "small-server",
        about: "A server with 512 MiB copies and backs up three kinds of data, and takes over",
        on: &[Debian::Bookworm],
        images: &[laptop::IMAGE, small_server::SITE.image, SERVER],
        needs: &["qemu-system-x86_64", "mkfs.ext4"],
        play: small_server::play,
    },
];

const fn on_trixie(
    name: &'static str,
    about: &'static str,
    images: &'static [Image],
    play: fn(&mut World) -> anyhow::Result<()>,
) -> Scenario {
    Scenario { name, about, on: &[Debian::Trixie], images, needs: &[], play }
}
