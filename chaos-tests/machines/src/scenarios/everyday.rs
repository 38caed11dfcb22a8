//! What operators do every week must neither lose data nor stop the site. Nor must leaving stead.

use super::data::{DATABASE, PRIMARY, protect_data, wait_until_protected};
use super::mistakes::CERTIFICATE;
use super::{DEPLOY, HOLDER, SERVERS};
use crate::laptop::{HOST, Laptop};
use crate::sites::{SHOP, Site, WORDPRESS};
use crate::visitor::Visitor;
use crate::world::World;
use anyhow::ensure;

/// What dpkg does to a database in an upgrade, under its lock. It fails if the database was started meanwhile.
const UPGRADE: &str = r#"perl -e '
    use Fcntl;
    open LOCK, ">", "/var/lib/dpkg/lock" or die;
    fcntl LOCK, F_SETLK, my $all = pack "ssx4qqix4", F_WRLCK, 0, 0, 0, 0 or die;
    exit 1 if system "systemctl stop mariadb && sleep 5 && ! pgrep -x mariadbd && systemctl start mariadb"'"#;

/// Failed logins from an address that is no member's. They go on for a while, because sshd itself refuses most of them.
const GUESS: &str = "ip address add 10.90.4.77/24 dev eth0
    systemd-run sh -c 'for n in $$(seq 150); do for server in 10.90.2.2 10.90.3.2; do
        ssh -n -b 10.90.4.77 -o BatchMode=yes -o StrictHostKeyChecking=no -o ConnectTimeout=2 stranger@$$server
    done; sleep 1; done'";

/// Two tables, as an application makes them at its start.
const NOTES: &str = "runuser -u www-data -- sqlite3 /srv/notes/notes.db 'pragma busy_timeout = 5000; pragma journal_mode = wal;
    create table if not exists notes (text); create table if not exists tags (name)'";
const COUNT_NOTES: &str = "runuser -u www-data -- sqlite3 /srv/notes/notes.db 'select count(*) from notes'";

pub(super) fn maintain_copy(world: &mut World) -> anyhow::Result<()> {
    let (laptop, mut visitor) = protected(world, &WORDPRESS, "")?;
    let (web1, web2) = (world.machine("web1")?.shell()?, world.machine("web2")?.shell()?);
    web2.run("mariadb --execute 'flush privileges'; mariadb-check --analyze --all-databases")?;
    visitor.wait_until_served()?;
    wait_until_protected(&laptop)?;
    visitor.check_undisturbed("during the maintenance", "web1")?;

    println!("the primary restarts");
    web1.run("systemctl restart mariadb")?;
    laptop.wait_for_status(PRIMARY, "web2")?;
    check_recovery(world, &laptop, &mut visitor, &WORDPRESS)
}

pub(super) fn upgrade_package(world: &mut World) -> anyhow::Result<()> {
    let (laptop, mut visitor) = protected(world, &WORDPRESS, "")?;
    world.machine("web1")?.shell()?.run(UPGRADE)?;
    laptop.wait_for_status(PRIMARY, "web2")?;
    check_recovery(world, &laptop, &mut visitor, &WORDPRESS)
}

pub(super) fn reload_rules(world: &mut World) -> anyhow::Result<()> {
    let (laptop, mut visitor) = WORDPRESS.boot(world)?;
    laptop.write_site()?;
    laptop.enter(DEPLOY)?;
    world.machine("web1")?.shell()?.run(&format!("truncate --size 200M {}/film.mp4", WORDPRESS.uploads))?;
    laptop.shell.run(&format!(
        "curl --silent --show-error --fail --cacert ca/trusted.pem --max-time 90 --limit-rate 10M --output /dev/null \
             --resolve {HOST}:443:{} https://{HOST}/wp-content/uploads/film.mp4 & download=$!
         while kill -0 $download 2> /dev/null; do for server in web1 web2; do ssh -n $server nft --file /etc/nftables.conf; done; done
         wait $download",
        world.machine("web2")?.address()
    ))?;
    visitor.check_undisturbed("during the reloads", "web1")
}

pub(super) fn guess_logins(world: &mut World) -> anyhow::Result<()> {
    let (laptop, _visitor) = SHOP.boot(world)?;
    laptop.write_site()?;
    laptop.enter(DEPLOY)?;
    laptop.wait_for("{ stead inspect web1 || true; } | grep 'root.*10.90.1.2'")?;
    world.machine("tiny")?.shell()?.run(GUESS)?;
    laptop.wait_for("{ stead firewall show || true; } | grep 10.90.4.77").map(drop)
}

/// First on the standby, and then on the holder.
pub(super) fn delete_uploads(world: &mut World) -> anyhow::Result<()> {
    let ((laptop, mut visitor), uploads) = (protected(world, &WORDPRESS, "")?, WORDPRESS.uploads);
    let has_all =
        |server: &str| laptop.wait_for(&format!("[ $(ssh {server} ls {uploads} | grep -c jpg) = 50 ]"));
    world.machine("web1")?.shell()?.run(&format!(
        "cd {uploads}; for n in $(seq 50); do echo $n | runuser -u www-data -- dd of=$n.jpg status=none; done"
    ))?;
    for (server, other) in [("web2", "web1"), ("web1", "web2")] {
        has_all(server).and(has_all(other))?;
        world.machine(server)?.shell()?.run(&format!("rm -rf {uploads}/*"))?;
        wait_for_problem(&laptop, &format!("{server} has lost many files of uploads"))?;
        ensure!(laptop.status(HOLDER)? == "web1", "a held change has moved the site");
        has_all(other)?;
        laptop.enter("stead files reject uploads")?;
        has_all(server)?;
    }
    check_recovery(world, &laptop, &mut visitor, &WORDPRESS)
}

pub(super) fn recreate_sqlite(world: &mut World) -> anyhow::Result<()> {
    let (laptop, mut visitor) = SHOP.boot(world)?;
    let (web1, web2) = (world.machine("web1")?.shell()?, world.machine("web2")?.shell()?);
    for server in [&web1, &web2] {
        server.run("install -d -o www-data -g www-data /srv/notes")?;
    }
    web1.run(&format!("{NOTES} 'insert into notes select value from generate_series(1, 3557)'"))?;
    laptop.write_site()?;
    laptop.extend_site("[files.notes]\non = ['web1', 'web2']\nsqlite = '/srv/notes/notes.db'\n")?;
    laptop.enter(DEPLOY)?;
    let has_all = |server: &str| laptop.wait_for(&format!("[ $(ssh {server} \"{COUNT_NOTES}\") = 3557 ]"));
    laptop.wait_for("ssh web2 test -s /srv/notes/notes.db").and_then(|_| has_all("web2"))?;

    println!("the holder's file is deleted, and the application makes a new one");
    web1.run(&format!("rm /srv/notes/notes.db*; {NOTES}"))?;
    wait_for_problem(&laptop, "web1 has a database notes that is damaged, replaced or much smaller")?;
    ensure!(laptop.status(HOLDER)? == "web1", "a held change has moved the site");
    has_all("web2")?;
    laptop.enter("stead files reject notes")?;
    has_all("web1")?;
    laptop.wait_for("stead status")?;
    visitor.wait_until_served().map(drop)
}

pub(super) fn hang_postmaster(world: &mut World) -> anyhow::Result<()> {
    let (laptop, mut visitor) = protected(world, &SHOP, "")?;
    world
        .machine("web1")?
        .shell()?
        .run("kill -STOP $(head -n 1 /var/lib/postgresql/*/main/postmaster.pid)")?;
    laptop.wait_for_status(PRIMARY, "web2")?;
    check_recovery(world, &laptop, &mut visitor, &SHOP)
}

/// The standby gets a higher `max_connections`, and becomes the primary. The other server cannot apply its log any more.
pub(super) fn pause_copy(world: &mut World) -> anyhow::Result<()> {
    let (laptop, mut visitor) = protected(world, &SHOP, "")?;
    let raise = "version=$(ls /etc/postgresql); pg_conftool $version main set max_connections 300
        systemctl restart postgresql@$version-main";
    world.machine("web2")?.shell()?.run(raise)?;
    visitor.wait_until_served()?;
    wait_until_protected(&laptop)?;
    laptop.enter("stead move www --to web2")?;
    laptop.wait_for_status(PRIMARY, "web2")?;
    wait_for_problem(&laptop, "max_connections")?;
    laptop.wait_for_status(DATABASE, "unprotected")?;
    world.machine("web1")?.shell()?.run(&format!("{raise} || true"))?;
    check_recovery(world, &laptop, &mut visitor, &SHOP)
}

pub(super) fn bypass_relay(world: &mut World) -> anyhow::Result<()> {
    let (laptop, mut visitor) = protected(world, &SHOP, "")?;
    let web1 = world.machine("web1")?.shell()?;
    web1.run("sed -i s/6432/5432/ /srv/shop/settings.py; systemctl reload shop")?;
    wait_for_problem(&laptop, "the user shop connects past stead")?;
    laptop.wait_for_status(DATABASE, "unprotected")?;
    web1.run(SHOP.use_relay)?;
    check_recovery(world, &laptop, &mut visitor, &SHOP)
}

pub(super) fn leave(world: &mut World, site: &'static Site) -> anyhow::Result<()> {
    let (laptop, mut visitor) = protected(world, site, CERTIFICATE)?;
    let web2 = world.machine("web2")?.shell()?;
    laptop.wait_for("ssh web2 test -s /etc/stead/certificates/www/fullchain.pem")?;
    web2.run(
        "sed -i 's|ssl/www.pem|stead/certificates/www/fullchain.pem|; s|ssl/www.key|stead/certificates/www/privkey.pem|' \
         /etc/nginx/sites-enabled/site; systemctl reload nginx",
    )?;

    laptop.enter("stead unprotect --check")?;
    laptop.enter("stead unprotect --keep web2")?;
    let server = visitor.wait_until_served()?;
    visitor.report("while stead was removed");
    ensure!(server == "web2", "the site is served by {server}");
    for server in SERVERS {
        let left = world.machine(server)?.shell()?.run("{ pgrep -l stead; nft list tables | grep stead; ls /etc/stead/*.{key,token}; } 2> /dev/null || true")?;
        ensure!(left.trim().is_empty(), "{server} still has {left}");
    }
    let addresses = laptop.shell.run(&format!("dig +short @10.90.1.2 {HOST}"))?;
    ensure!(addresses.trim() == world.machine("web2")?.address(), "{HOST} points to {addresses}");

    println!("web1 is switched off, and web2 reboots");
    world.machine("web1")?.lose_power()?;
    world.machine("web2")?.reboot()?;
    visitor.wait_until_served()?;
    visitor.report("during the reboot");
    visitor.check_writes(site, &world.machine("web2")?.shell()?)
}

/// A site with its data under stead, and with these further sections.
fn protected(world: &mut World, site: &'static Site, sections: &str) -> anyhow::Result<(Laptop, Visitor)> {
    let (laptop, mut visitor) = site.boot(world)?;
    laptop.write_site()?;
    laptop.extend_site(sections)?;
    laptop.shell.run("for server in web1 web2; do scp ca/root.pem $server:/etc/ssl/ca-root.pem; done")?;
    laptop.enter(DEPLOY)?;
    protect_data(world, &laptop, site)?;
    visitor.wait_until_served()?;
    visitor.report("while stead adopted the data");
    Ok((laptop, visitor))
}

fn wait_for_problem(laptop: &Laptop, words: &str) -> anyhow::Result<()> {
    print!("{}", laptop.wait_for(&format!("{{ stead status || true; }} | grep '{words}'"))?);
    Ok(())
}

/// Fails unless the database is protected again, with every acknowledged write.
fn check_recovery(
    world: &mut World,
    laptop: &Laptop,
    visitor: &mut Visitor,
    site: &Site,
) -> anyhow::Result<()> {
    wait_until_protected(laptop)?;
    visitor.wait_until_served()?;
    visitor.report("meanwhile");
    visitor.check_writes(site, &world.machine(&laptop.status(PRIMARY)?)?.shell()?)
}
