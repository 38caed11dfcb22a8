//! What operators do every week must neither lose data nor stop the site. Nor must leaving stead.

use super::data::{PRIMARY, protect_data, wait_until_protected};
use super::mistakes::CERTIFICATE;
use super::{DEPLOY, HOLDER, SERVERS};
use crate::laptop::{HOST, Laptop};
use crate::sites::{Site, WORDPRESS};
use crate::visitor::Visitor;
use crate::world::World;
use anyhow::ensure;

/// What dpkg does to a database in an upgrade, under its lock. It fails if the database was started meanwhile.
const UPGRADE: &str = r#"perl -e '
    use Fcntl;
    open LOCK, ">", "/var/lib/dpkg/lock" or die;
    fcntl LOCK, F_SETLK, my $all = pack "ssx4qqix4", F_WRLCK, 0, 0, 0, 0 or die;
    exit 1 if system "systemctl stop mariadb && sleep 5 && ! pgrep -x mariadbd && systemctl start mariadb"'"#;

/// Failed logins from an address that is no member's, on both servers, so that sshd's own penalties do not end them.
const GUESS: &str = "ip address add 10.90.4.77/24 dev eth0
    for server in 10.90.2.2 10.90.3.2; do for n in $(seq 6); do
        ssh -n -b 10.90.4.77 -o BatchMode=yes -o StrictHostKeyChecking=no -o ConnectTimeout=2 nobody$n@$server || true
    done; done";

pub(super) fn maintenance(world: &mut World) -> anyhow::Result<()> {
    let (site, (laptop, mut visitor)) = (&WORDPRESS, protected(world, &WORDPRESS, "")?);
    let (web1, web2) = (world.machine("web1")?.shell()?, world.machine("web2")?.shell()?);

    println!("the copy of the database gets its weekly maintenance");
    web2.run("mariadb --execute 'flush privileges'; mariadb-check --analyze --all-databases")?;
    laptop.wait_for(
        "ssh web2 \"mariadb --execute 'show replica status\\G'\" | grep 'Slave_SQL_Running: Yes'",
    )?;
    visitor.wait_until_served()?;
    wait_until_protected(&laptop)?;
    visitor.check_undisturbed("during the maintenance", "web1")?;

    println!("the servers reload their own firewall rules");
    for _ in 0..10 {
        web1.run("nft --file /etc/nftables.conf").and(web2.run("nft --file /etc/nftables.conf"))?;
        visitor.wait_until_served()?;
    }
    visitor.check_undisturbed("during the reloads", "web1")?;
    web1.run("nft list tables | grep stead_spare")?;

    println!("somebody on tiny guesses user names");
    laptop.wait_for("{ stead inspect web1 || true; } | grep 'root.*10.90.1.2'")?;
    world.machine("tiny")?.shell()?.run(GUESS)?;
    laptop.wait_for("{ stead firewall show || true; } | grep 10.90.4.77")?;

    println!("the primary's package is upgraded");
    web1.run(UPGRADE)?;
    laptop.wait_for_status(PRIMARY, "web2")?;
    wait_until_protected(&laptop)?;
    visitor.wait_until_served()?;
    visitor.report("during the upgrade");

    println!("the uploads are deleted on the standby, and then on the holder");
    let uploads = site.uploads;
    let has_all =
        |server: &str| laptop.wait_for(&format!("[ $(ssh {server} ls {uploads} | grep -c jpg) = 50 ]"));
    web1.run(&format!(
        "cd {uploads}; for n in $(seq 50); do echo $n | runuser -u www-data -- dd of=$n.jpg status=none; done"
    ))?;
    for (server, other) in [("web2", "web1"), ("web1", "web2")] {
        has_all(server).and(has_all(other))?;
        world.machine(server)?.shell()?.run(&format!("rm -rf {uploads}/*"))?;
        laptop.wait_for(&format!(
            "{{ stead status || true; }} | grep '{server} has lost many files of uploads'"
        ))?;
        laptop.wait_for_status(HOLDER, other)?;
        laptop.try_to_enter("stead status")?;
        has_all(other)?;
        laptop.enter("stead files reject uploads")?;
        has_all(server)?;
    }
    wait_until_protected(&laptop)?;
    visitor.wait_until_served()?;
    visitor.report("while the uploads were missing");
    visitor.check_writes(site, &world.machine(&laptop.status(PRIMARY)?)?.shell()?)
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
