//! A site's database and uploads are put under stead as the manual says. Then the holder loses power, and all servers reboot.

use super::{DEPLOY, HOLDER, SERVERS};
use crate::laptop::Laptop;
use crate::sites::Site;
use crate::world::World;
use anyhow::ensure;

pub(super) const DATABASE: &str = "/databases/0/state";
pub(super) const PRIMARY: &str = "/databases/0/primary";

pub(super) fn play(world: &mut World, site: &'static Site) -> anyhow::Result<()> {
    let (laptop, mut visitor) = site.boot(world)?;
    let photo = format!("{}/photo.jpg", site.uploads);
    world
        .machine("web1")?
        .shell()?
        .run(&format!("head -c 50000 /dev/urandom | runuser -u www-data -- dd of={photo}"))?;
    laptop.write_site()?;
    laptop.enter(DEPLOY)?;
    visitor.check_undisturbed("during the deployment", "web1")?;
    protect_data(world, &laptop, site)?;
    laptop.wait_for(&format!("cmp <(ssh web1 cat {photo}) <(ssh web2 cat {photo})"))?;
    visitor.wait_until_served()?;
    // MariaDB is restarted once.
    visitor.report("while stead adopted the data");

    println!("web1 loses power");
    laptop.wait_for_status(HOLDER, "web1")?;
    world.machine("web1")?.lose_power()?;
    let server = visitor.wait_until_served()?;
    visitor.report("after the loss of power");
    ensure!(server == "web2", "the site is served by {server}");
    visitor.check_writes(site, &world.machine("web2")?.shell()?)?;

    println!("web1 boots again");
    world.machine("web1")?.boot()?;
    wait_until_protected(&laptop)?;
    visitor.check_undisturbed("while web1 returned", "web2")?;
    for server in SERVERS {
        println!("{server} reboots");
        world.machine(server)?.reboot()?;
        wait_until_protected(&laptop)?;
        visitor.wait_until_served()?;
        visitor.report(&format!("during the reboot of {server}"));
        let log = world.machine(server)?.shell()?.run("journalctl --unit stead --output cat")?;
        ensure!(
            log.contains("the server shuts down") && !log.contains("still depends on this server"),
            "the reboot of {server} was no planned move"
        );
    }
    laptop.check_firewalls(&SERVERS)?;
    visitor.check_writes(site, &world.machine(&laptop.status(PRIMARY)?)?.shell()?)
}

/// The steps of docs/databases.md and docs/files.md.
pub(super) fn protect_data(world: &mut World, laptop: &Laptop, site: &Site) -> anyhow::Result<()> {
    let unit = world.machine("web1")?.shell()?.run(site.database_unit)?;
    laptop.extend_site(&format!(
        "[database.main]\non = ['web1', 'web2']\nunit = '{}'\n\n[files.uploads]\non = ['web1', 'web2']\npath = '{}'\n",
        unit.trim(),
        site.uploads
    ))?;
    laptop.enter("stead apply site.toml")?;
    laptop.wait_for_status(PRIMARY, "web1")?;
    laptop.enter("stead database replace main --on web2")?;
    for server in ["web1", "web2"] {
        world.machine(server)?.shell()?.run(site.use_relay)?;
    }
    wait_until_protected(laptop)
}

pub(super) fn wait_until_protected(laptop: &Laptop) -> anyhow::Result<()> {
    laptop.wait_for("stead status")?;
    laptop.wait_for_status(DATABASE, "protected")
}
