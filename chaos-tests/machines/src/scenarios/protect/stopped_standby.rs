//! The faults of the scenario `standby`, on a standby whose PHP is stopped. Only its rehearsal can find them.

use super::super::standby::{CERTIFICATES, FAULTS, FUNCTIONS, Fault};
use super::{AWAY, Scene, cases};
use crate::world::World;
use anyhow::ensure;
use std::time::Instant;

/// With such a directory, `stead protect` runs PHP only on the holder.
const ADD_CACHE: &str = "cd /var/lib/wordpress/wp-content; install -d -o www-data -g www-data cache
    for file in a b; do runuser -u www-data -- cp /etc/hostname cache/$file; done";
/// A fault shall start nothing. PHP that is only stopped is no fault here, so it loses its program.
const WHILE_STOPPED: &str = "restart_php() { :; }\n";
const NO_PHP: [&str; 2] = ["chmod a-x /usr/sbin/php-fpm?*", "chmod a+x /usr/sbin/php-fpm?*"];

pub(crate) fn play(world: &mut World) -> anyhow::Result<()> {
    let mut scene = Scene::boot(world, &cases::BLOG)?;
    scene.web1.run(ADD_CACHE)?;
    scene.protect()?;
    let (laptop, web2) = (&scene.laptop, world.machine("web2")?.shell()?);
    web2.run("! systemctl is-active 'php*-fpm.service'")?;
    laptop.shell.run(CERTIFICATES)?;
    for Fault { name, cause, repair, .. } in FAULTS {
        let (cause, repair) = if name == "no PHP" { (NO_PHP[0], Some(NO_PHP[1])) } else { (cause, repair) };
        println!("== {name}");
        web2.run(&[FUNCTIONS, WHILE_STOPPED, cause].concat())?;
        let begun = Instant::now();
        let said = laptop.wait_for("{ stead rehearse || true; } | grep 'web2 has failed its rehearsal'")?;
        println!("after {} s: {said}", begun.elapsed().as_secs());
        laptop.shell.run(&format!("{{ ! {AWAY}; }} | grep 'web2 has failed its rehearsal'"))?;
        // No release has the files of a package.
        web2.run("[ ! -e shipped ] || mv shipped /usr/share/wordpress/wp-content/themes")?;
        match repair {
            Some(repair) => web2.run(&[FUNCTIONS, WHILE_STOPPED, repair].concat())?,
            None => laptop.enter("stead sync --from web1")?,
        };
        laptop.wait_for("stead rehearse")?;
        laptop.wait_for(AWAY)?;
    }
    scene.visitor.check_undisturbed("while the standby was broken", "web1")?;

    println!("== web1 loses power during a rehearsal");
    laptop.shell.run("systemd-run --setenv HOME=/root stead rehearse")?;
    laptop.wait_for("ssh web2 pgrep php-fpm")?;
    world.machine("web1")?.lose_power()?;
    ensure!(scene.visitor.wait_until_served()? == "web2");
    scene.visitor.report("in a takeover during a rehearsal");
    laptop.wait_for("ssh web2 test ! -e /var/lib/stead-rehearsal")?;
    scene.visitor.check_writes(scene.case.site, &web2)?;

    println!("== for comparison, the holder loses power while no rehearsal runs");
    world.machine("web1")?.boot()?;
    laptop.wait_for("stead rehearse")?;
    laptop.wait_for("stead status")?;
    let holder = scene.visitor.wait_until_served()?;
    scene.visitor.report("during the return of web1");
    world.machine(&holder)?.lose_power()?;
    ensure!(scene.visitor.wait_until_served()? != holder);
    scene.visitor.report("in a takeover without a rehearsal");
    Ok(())
}
