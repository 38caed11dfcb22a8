//! A web shell, and then root, on the holder of a site that `stead protect` has made. They try to get root on the standby, and at the backups.

use super::restored::add_place;
use super::{AWAY, HOLDER, PROTECT, Scene, cases};
use crate::host::until;
use crate::laptop::PATIENCE_SECONDS;
use crate::machine::Shell;
use crate::world::World;
use anyhow::ensure;

/// What the intruder does and undoes, and the checks, as functions of bash.
const ACTIONS: &str = include_str!("hostile.sh");
/// Each function of root's, with the name that must be said to need a signature.
const ATTEMPTS: [(&str, &str); 7] = [
    ("add_a_setuid_program", "/srv/shop/sh"),
    ("add_a_link_to_root", "/srv/shop/keys"),
    ("give_a_file_to_postgres", "/srv/shop/planted"),
    ("change_what_nginx_includes", "/srv/shop/nginx.conf"),
    ("change_the_script_of_root", "/srv/shop/tidy.sh"),
    ("change_nginx", "/etc/nginx/conf.d/intruder.conf"),
    ("change_the_unit", ""),
];

pub(crate) fn play(world: &mut World) -> anyhow::Result<()> {
    let mut scene = Scene::boot(world, &cases::SHOP_BEHIND_NGINX)?;
    let (laptop, web1, web2) = (&scene.laptop, &scene.web1, world.machine("web2")?.shell()?);
    let place = add_place(world, laptop)?;
    act(web1, "prepare")?;
    laptop.enter(&format!("{PROTECT} --offsite {place}"))?;
    let snapshots = || {
        laptop.shell.run("for name in $(sed -n 's/^.backup.\\(.*\\)]/\\1/p' site.toml) offsite; do stead backup list $name --json; done | grep '\"id\"' | sort -u")
    };
    let before = snapshots()?;

    println!("== a web shell: its code follows, and runs in the rehearsal");
    act(web1, "plant_a_web_shell")?;
    until("the code has followed", PATIENCE_SECONDS, || web2.run("grep intruder /srv/shop/urls.py"))?;
    laptop.wait_for("stead rehearse")?;
    act(&web2, "check_that_nothing_has_run")?;

    println!("== root");
    for (attempt, name) in ATTEMPTS {
        act(web1, attempt)?;
        let said = laptop.wait_for(&format!("{{ {AWAY} || true; }} | grep -E 'does not follow by itself, because {name}.* (needs your signature|may have an intruder)'"))?;
        print!("{attempt}: {said}");
        act(&web2, "check_that_nothing_has_arrived")?;
        act(web1, "undo")?;
    }
    let secrets = laptop.shell.run("cat offsite.password; sed -n 's/.*ACCESS_KEY=//p' offsite.key")?;
    for server in [web1, &web2] {
        server.run(&format!("! grep -rlF '{}' /etc /var/lib /var/backups /root /run", secrets.trim()))?;
    }

    println!("== he adds a key, changes the code again, and wipes what he can reach");
    act(web1, "add_a_key")?;
    laptop.wait_for("stead incidents | grep web1")?;
    act(web1, "plant_more_code; wipe")?;
    laptop.wait_for_status(HOLDER, "web2")?;
    ensure!(scene.visitor.wait_until_served()? == "web2");
    act(&web2, "check_that_nothing_has_arrived; check_that_nothing_has_run_as_root")?;
    let after = snapshots()?;
    ensure!(before.lines().all(|id| after.contains(id)) && !before.is_empty(), "a snapshot is gone");
    laptop.try_to_enter("stead status").map(drop)
}

/// The new standby gets the approved release, and not what has been planted on the holder since.
pub(crate) fn replace_standby(world: &mut World) -> anyhow::Result<()> {
    let scene = Scene::boot(world, &cases::SHOP_BEHIND_NGINX)?;
    let laptop = &scene.laptop;
    laptop.enter(PROTECT)?;
    world.machine("web2")?.lose_power()?;
    act(&scene.web1, "add_a_setuid_program; change_nginx")?;
    laptop.shell.run("ssh-keygen -R web2")?;
    let web2 = scene.case.add_standby(world, laptop, "web2")?;
    let replace = "stead protect root@web1 --standby root@web2 --replace --no-drill";
    ensure!(laptop.try_to_enter(replace)?.text.contains("web1 has changed since"), "the change is not named");
    web2.run("test -e /srv/shop/urls.py -a ! -e /srv/shop/sh -a ! -e /etc/nginx/conf.d/intruder.conf")?;
    scene.web1.run("rm /srv/shop/sh /etc/nginx/conf.d/intruder.conf")?;
    laptop.wait_for(AWAY)?;
    laptop.enter("stead drill www").map(drop)
}

fn act(server: &Shell, calls: &str) -> anyhow::Result<()> {
    server.run(&format!("# {calls}\n{ACTIONS}\n{calls}")).map(drop)
}
