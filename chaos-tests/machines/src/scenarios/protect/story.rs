//! An eventful hour sends few notifications, and each outage is told within a minute.

use super::cases::Case;
use super::{SERVERS, Scene};
use crate::host::until;
use crate::world::World;
use anyhow::ensure;
use std::thread;
use std::time::{Duration, Instant};

const NOTIFICATIONS_MAX: usize = 6;
const TOLD_WITHIN: Duration = Duration::from_secs(60);
/// What an order brings with it is sent after a minute if it lasts, and an all-clear waits for 20 s of calm.
const STRAGGLERS_WITHIN: Duration = Duration::from_secs(75);

pub(crate) fn play(world: &mut World, case: &'static Case) -> anyhow::Result<()> {
    let mut scene = Scene::boot(world, case)?;
    scene.protect()?;
    scene.laptop.shell.run(": > requests")?;

    // These come first, because a drill is refused while a database is on its way back after a reboot.
    println!("the operator deploys, and runs a drill");
    scene.laptop.shell.run("ssh web1 'echo 2 > /srv/shop/VERSION'")?;
    scene.laptop.enter("stead sync --yes")?;
    scene.laptop.wait_for("stead status")?;
    scene.laptop.enter("stead drill www")?;
    thread::sleep(STRAGGLERS_WITHIN);
    scene.visitor.wait_until_served()?;
    scene.visitor.report("during the sync and the drill");
    ensure!(scene.count_notifications()? == 0, "the operator was notified of his own orders");

    println!("web1 loses power");
    world.machine("web1")?.lose_power()?;
    scene.expect_notification(0)?;
    scene.visitor.wait_until_served()?;
    scene.visitor.report("after the loss of power");
    scene.laptop.try_to_enter("stead status")?;
    world.machine("web1")?.boot()?;
    scene.laptop.wait_for("grep -q 'all clear' requests")?;

    println!("all servers reboot");
    let before = scene.count_notifications()?;
    SERVERS.iter().try_for_each(|server| world.machine(server)?.begin_shutdown())?;
    SERVERS.iter().try_for_each(|server| world.machine(server)?.wait_until_off())?;
    SERVERS.iter().try_for_each(|server| world.machine(server)?.boot())?;
    // No server could send anything before.
    scene.expect_notification(before)?;
    scene.visitor.wait_until_served()?;
    scene.visitor.report("during the reboot");
    scene.laptop.wait_for("stead status")?;

    thread::sleep(STRAGGLERS_WITHIN);

    print!("{}", scene.laptop.shell.run("cat requests")?);
    scene.laptop.enter("stead status")?;
    print!("{}", scene.laptop.shell.run("stead report --since 1h | sed '/^## Incidents/,$d'")?);
    let count = scene.count_notifications()?;
    println!("{count} notifications; the visitor has waited for {:.0?} in all", scene.visitor.downtime());
    ensure!(count <= NOTIFICATIONS_MAX, "there were more than {NOTIFICATIONS_MAX} notifications");
    Ok(())
}

impl Scene {
    fn count_notifications(&self) -> anyhow::Result<usize> {
        Ok(self.laptop.shell.run("grep -c '^POST ' requests || true")?.trim().parse()?)
    }

    fn expect_notification(&self, before: usize) -> anyhow::Result<()> {
        let since = Instant::now();
        until("a notification arrives", TOLD_WITHIN.as_secs(), || {
            ensure!(self.count_notifications()? > before, "none has");
            Ok(())
        })?;
        println!("the operator was notified after {:.0?}", since.elapsed());
        Ok(())
    }
}
