//! A user's own systemd is a job, so his services and timers run only on the holder.

use super::{DEPLOY, HOLDER};
use crate::host::until;
use crate::image::Image;
use crate::laptop::PATIENCE_SECONDS;
use crate::machine::Shell;
use crate::sites::{SHOP, Site};
use crate::world::World;
use anyhow::Context as _;

pub(super) const SITE: Site = SHOP.on(Image::with(
    "shop-with-logins",
    "nginx postgresql python3-django python3-psycopg2 gunicorn libpam-systemd dbus",
));
const JOB: &str = "[service.ann]\nrun = 'holder'\nunit = 'user@1500.service'\n";
/// A service and a timer, each of which holds a lock while it runs.
const INSTALL: &str = r"
useradd --create-home --uid 1500 --base-dir /var/local --shell /bin/bash ann
cp -r ~root/.ssh ~ann/
mkdir -p ~ann/.config/systemd/user; cd ~ann/.config/systemd/user
printf '[Service]\nExecStart=flock %%h/bot sleep infinity\n[Install]\nWantedBy=default.target\n' > bot.service
printf '[Service]\nExecStart=flock %%h/mail sleep infinity\n' > mail.service
printf '[Timer]\nOnCalendar=*:*:*\nAccuracySec=100ms\n[Install]\nWantedBy=timers.target\n' > mail.timer
chown -R ann: ~ann
mkdir -p /var/lib/systemd/linger; touch /var/lib/systemd/linger/ann; systemctl restart systemd-logind
systemctl start user@1500
runuser -u ann -- env XDG_RUNTIME_DIR=/run/user/1500 systemctl --user enable --now bot.service mail.timer";

pub(super) fn play(world: &mut World) -> anyhow::Result<()> {
    let (laptop, _) = SITE.boot(world)?;
    let [web1, web2] = [world.machine("web1")?.shell()?, world.machine("web2")?.shell()?];
    web1.run(INSTALL)?;
    web2.run(INSTALL)?;
    laptop.write_site()?;
    laptop.enter(DEPLOY)?;
    laptop.extend_site(JOB)?;
    laptop.enter("stead apply site.toml --yes")?;
    until("the standby has stopped them", PATIENCE_SECONDS, || web2.run("! pgrep -u ann sleep"))?;
    expect_only_on(&web1, &web2)?;

    println!("ann logs in on both servers, and restarts her service on the holder");
    laptop.shell.run("ssh ann@web1 systemctl --user restart bot")?;
    laptop.shell.run("ssh ann@web2 '! systemctl --user is-active bot'")?;
    expect_only_on(&web1, &web2)?;

    laptop.wait_for("stead move www --to web2")?;
    laptop.wait_for_status(HOLDER, "web2")?;
    expect_only_on(&web2, &web1)?;

    world.machine("web1")?.reboot()?;
    laptop.wait_for("stead status")?;
    expect_only_on(&web2, &world.machine("web1")?.shell()?)
}

fn expect_only_on(holder: &Shell, standby: &Shell) -> anyhow::Result<()> {
    for lock in ["bot", "mail"] {
        let is_idle = format!("flock --nonblock ~ann/{lock} true");
        until("the holder runs it", PATIENCE_SECONDS, || holder.run(&format!("! {is_idle}")))?;
        standby.run(&is_idle).with_context(|| format!("the standby runs {lock} too"))?;
    }
    Ok(())
}
