//! The guides of docs/recovery.md and docs/servers.md. Their commands are typed word for word; the steps between them are done as the text says.

use super::data::{PRIMARY, protect_data, wait_until_protected};
use super::{DEPLOY, HOLDER, SERVERS};
use crate::guide::Guide;
use crate::image::SERVER;
use crate::laptop::{HOST, Laptop};
use crate::sites::SHOP;
use crate::visitor::Visitor;
use crate::world::World;
use anyhow::ensure;

const PAGE: &str = "docs/recovery.md";
const PHOTO_CHECKSUM: &str = "sha256sum /srv/shop/uploads/photo.jpg";

const BACKUPS: &str = "
[backup.main]
to = ['web2', 'sftp:root@vault:/srv/backups']
prove = { database = 'shop', query = 'select count(*) from orders' }

[backup.uploads]
to = ['web2', 'sftp:root@vault:/srv/backups']
";

pub(super) fn replace_server(world: &mut World) -> anyhow::Result<()> {
    let (laptop, mut visitor, photo) = protected_shop(world)?;
    println!("web2 loses power for good");
    world.machine("web2")?.lose_power()?;
    visitor.wait_until_served()?;
    visitor.report("until web2 was given up");

    let mut guide = Guide::open(PAGE, "Replace a dead server")?;
    guide.type_next_block(&laptop)?;
    SHOP.add_server(world, &laptop, "web2")?.run(SHOP.use_relay)?;
    for line in guide.next_block()? {
        let screen = laptop.try_to_enter(&line)?;
        ensure!(
            screen.exit_code == Some(0) || screen.text.contains("`stead database replace"),
            "`{line}` has failed"
        );
    }
    guide.type_next_block(&laptop)?;
    wait_until_protected(&laptop)?;
    visitor.check_undisturbed("while web2 was replaced", "web1")?;
    guide.type_next_block(&laptop)?;
    guide.close()?;

    replace_token_server(world, &laptop)?;
    visitor.wait_until_served()?;
    visitor.report("while tiny was replaced");
    check_failover(world, &laptop, &mut visitor, &photo)
}

/// The same guide for the witness.
fn replace_token_server(world: &mut World, laptop: &Laptop) -> anyhow::Result<()> {
    println!("tiny loses power for good");
    world.machine("tiny")?.lose_power()?;
    let mut guide = Guide::open(PAGE, "Replace a dead server")?;
    let mut type_next_block = || {
        let for_tiny =
            |line: &String| line.replace("root@web2", "--witness root@web2").replace("web2", "tiny");
        guide.next_block()?.iter().try_for_each(|line| laptop.enter(&for_tiny(line)).map(drop))
    };
    type_next_block()?;
    world.add("tiny", &SERVER)?;
    type_next_block()?;
    laptop.enter(DEPLOY)?;
    wait_until_protected(laptop)
}

/// Each new server has to take the site over in the end.
pub(super) fn bring_new_servers(world: &mut World) -> anyhow::Result<()> {
    let command = |heading| Guide::open("docs/servers.md", heading)?.next_block().map(|lines| lines.concat());
    let (laptop, mut visitor) = SHOP.boot(world)?;
    laptop.write_site()?;
    laptop.enter(DEPLOY)?;
    SHOP.add_server(world, &laptop, "web3")?;
    let add = command("Add a server")?;
    laptop.enter(&add)?;
    ensure!(!laptop.enter(&add)?.contains("Planned changes"), "the same command adds web3 again");
    laptop.wait_for("stead status")?;
    visitor.check_undisturbed("while web3 was added", "web1")?;

    laptop.enter("stead isolate web2 --reason test --yes")?;
    let replace = command("Readmit an isolated server")?;
    ensure!(laptop.try_to_enter(&replace)?.exit_code != Some(0), "web2 was not even reinstalled");
    world.machine("web2")?.lose_power()?;
    laptop.shell.run("ssh-keygen -R web2")?;
    SHOP.add_server(world, &laptop, "web2")?;
    laptop.try_to_enter(&replace)?;
    laptop.wait_for("{ stead nodes || true; } | grep '^web2 .*probation'")?;
    laptop.enter("stead undrain web2")?;
    laptop.wait_for("stead status")?;
    laptop.check_firewalls(&["web1", "web2", "web3", "tiny"])?;
    visitor.check_undisturbed("while web2 was replaced", "web1")?;

    for server in ["web3", "web2"] {
        laptop.wait_for(&format!("stead move www --to {server}"))?;
        laptop.wait_for_status(HOLDER, server)?;
        ensure!(visitor.wait_until_served()? == server, "{server} does not serve the site");
    }
    Ok(())
}

pub(super) fn lose_all_servers(world: &mut World) -> anyhow::Result<()> {
    let (laptop, mut visitor, photo) = protected_shop(world)?;
    world.add("vault", &SERVER)?.run("mkdir /srv/backups /srv/backups-2")?;
    allow_login_to_vault(&laptop)?;
    laptop.shell.run(
        "(umask 077; openssl rand -hex 32 > backup.password); apt-get update; apt-get install --yes restic",
    )?;
    laptop.extend_site(BACKUPS)?;
    laptop.enter("stead apply site.toml")?;
    // The guide promises the writes up to the last backup: those that the visitor has counted by now.
    visitor.wait_until_served()?;
    visitor.report("until the backup");
    laptop.enter("stead backup run main")?;
    laptop.enter("stead backup run uploads")?;
    wait_until_protected(&laptop)?;
    println!("all servers lose power for good");
    SERVERS.iter().try_for_each(|server| world.machine(server)?.lose_power())?;

    let mut guide = Guide::open(PAGE, "All servers are lost")?;
    guide.type_next_block(&laptop)?;
    let no_tables =
        "cd /; runuser -u postgres -- psql --command 'drop database shop (force)' --command 'drop role shop'";
    let web1 = SHOP.add_server(world, &laptop, "web1")?;
    web1.run(no_tables)?;
    let web2 = SHOP.add_server(world, &laptop, "web2")?;
    web2.run(no_tables)?;
    world.add("tiny", &SERVER)?;
    guide.type_next_block(&laptop)?;
    visitor.check_writes(&SHOP, &web1)?;
    drop(visitor);

    let address = world.machine("web1")?.address();
    laptop.shell.run(&format!(
        "printf '%s\\n' 'server 10.90.1.2' 'delete {HOST}' 'delete _stead.{HOST}' 'add {HOST} 60 A {address}' send |
            nsupdate -k dns.token"
    ))?;
    let mut visitor = Visitor::start(&laptop, &SHOP);
    visitor.check_undisturbed("after the restore", "web1")?;
    laptop.edit_site("/srv/backups'", "/srv/backups-2'")?;
    allow_login_to_vault(&laptop)?;
    for line in guide.next_block()? {
        let exit_code = laptop.try_to_enter(&line)?.exit_code;
        ensure!(exit_code == Some(3), "the guide announces the exit code 3, not {exit_code:?}");
    }
    web1.run(SHOP.use_relay)?;
    web2.run(SHOP.use_relay)?;
    guide.type_next_block(&laptop)?;
    wait_until_protected(&laptop)?;
    visitor.check_undisturbed("during the new deployment", "web1")?;
    guide.type_next_block(&laptop)?;
    guide.close()?;

    check_failover(world, &laptop, &mut visitor, &photo)
}

/// The site that the page describes. Also returns the checksum of an upload.
fn protected_shop(world: &mut World) -> anyhow::Result<(Laptop, Visitor, String)> {
    let (laptop, visitor) = SHOP.boot(world)?;
    let web1 = world.machine("web1")?.shell()?;
    web1.run("head -c 50000 /dev/urandom | runuser -u www-data -- dd of=/srv/shop/uploads/photo.jpg")?;
    laptop.write_site()?;
    laptop.enter(DEPLOY)?;
    protect_data(world, &laptop, &SHOP)?;
    Ok((laptop, visitor, web1.run(PHOTO_CHECKSUM)?))
}

/// Lets root on web2 log in to the vault without a question.
fn allow_login_to_vault(laptop: &Laptop) -> anyhow::Result<()> {
    let script = "
        grep ' vault$' /etc/hosts | ssh web2 'cat >> /etc/hosts'
        grep '^vault,' .ssh/known_hosts | ssh web2 'cat >> .ssh/known_hosts'
        ssh web2 \"ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519; cat .ssh/id_ed25519.pub\" |
            ssh vault 'cat >> .ssh/authorized_keys'";
    laptop.shell.run(script).map(drop)
}

/// Fails unless nothing is left to do, and the new web2 can serve the site alone, with all its data.
fn check_failover(
    world: &mut World,
    laptop: &Laptop,
    visitor: &mut Visitor,
    photo: &str,
) -> anyhow::Result<()> {
    wait_until_protected(laptop)?;
    laptop.wait_for_status(HOLDER, "web1")?;
    laptop.wait_for_status(PRIMARY, "web1")?;
    laptop.check_firewalls(&SERVERS)?;
    laptop.wait_for("stead doctor")?;
    println!("web1 loses power");
    world.machine("web1")?.lose_power()?;
    let server = visitor.wait_until_served()?;
    visitor.report("during the drill, and after the loss of power");
    ensure!(server == "web2", "the site is served by {server}");
    let web2 = world.machine("web2")?.shell()?;
    ensure!(web2.run(PHOTO_CHECKSUM)? == photo, "the upload on web2 is not the original");
    visitor.check_writes(&SHOP, &web2)
}
