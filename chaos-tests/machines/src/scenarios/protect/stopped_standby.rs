//! The faults of the scenario `standby`, on a standby whose PHP is stopped. Only its rehearsal can find them, and that must not delay a takeover.

use super::super::standby::{CERTIFICATES, FAULTS, FUNCTIONS, Fault};
use super::{AWAY, Scene, cases};
use crate::host::until;
use crate::laptop::PATIENCE_SECONDS;
use crate::world::World;
use anyhow::ensure;
use std::time::{Duration, Instant};

/// With such a directory, `stead protect` runs PHP only on the holder.
const ADD_CACHE: &str = "cd /var/lib/wordpress/wp-content; install -d -o www-data -g www-data cache
    for file in a b; do runuser -u www-data -- cp /etc/hostname cache/$file; done";
/// A fault shall start nothing. PHP that is only stopped is no fault here, so it loses its program.
const WHILE_STOPPED: &str = "restart_php() { :; }\n";
const DELAY_MAX: Duration = Duration::from_secs(1);
const NO_PHP: [&str; 2] = ["chmod a-x /usr/sbin/php-fpm?*", "chmod a+x /usr/sbin/php-fpm?*"];

pub(crate) fn play(world: &mut World) -> anyhow::Result<()> {
    let mut scene = protect(world)?;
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
    scene.visitor.check_undisturbed("while the standby was broken", "web1")
}

/// Each server takes over once in a rehearsal, and once without one.
pub(crate) fn take_over(world: &mut World) -> anyhow::Result<()> {
    let mut scene = protect(world)?;
    let (laptop, mut took) = (&scene.laptop, Vec::new());
    // The site shall stay where a takeover has put it.
    laptop.shell.run("sed -i '/^home = /d' site.toml")?;
    laptop.enter("stead apply site.toml")?;
    let mut servers = ["web1", "web2"];
    for rehearses in [true, true, false, false] {
        let [holder, standby] = servers;
        let shell = world.machine(standby)?.shell()?;
        if rehearses {
            // After Ctrl-C, the servers go on.
            laptop.shell.run("systemd-run --collect --unit asking --setenv HOME=/root stead rehearse")?;
            until("the rehearsal runs PHP", PATIENCE_SECONDS, || shell.run("pgrep php-fpm"))?;
            laptop.shell.run("systemctl stop asking")?;
        }
        let begun = Instant::now();
        world.machine(holder)?.lose_power()?;
        laptop.wait_until_served_by(standby)?;
        took.push(begun.elapsed());
        println!("{standby} has taken over after {:.1?}. It was rehearsing: {rehearses}", begun.elapsed());
        until("the copy is gone", PATIENCE_SECONDS, || shell.run("test ! -e /var/lib/stead-rehearsal"))?;
        ensure!(scene.visitor.wait_until_served()? == standby);
        scene.visitor.check_writes(scene.case.site, &shell)?;
        world.machine(holder)?.boot()?;
        laptop.wait_for("stead rehearse")?;
        laptop.wait_for("stead status")?;
        servers.reverse();
    }
    let (with, without) = took.split_at(2);
    let [with, without] = [with, without].map(|times| times.iter().sum::<Duration>() / 2);
    ensure!(
        with <= without + DELAY_MAX,
        "a takeover takes {with:.1?} in a rehearsal, and {without:.1?} without"
    );
    Ok(())
}

fn protect(world: &mut World) -> anyhow::Result<Scene> {
    let mut scene = Scene::boot(world, &cases::BLOG)?;
    scene.web1.run(ADD_CACHE)?;
    scene.protect()?;
    Ok(scene)
}
