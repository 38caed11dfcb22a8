//! A site without Compose: its containers come from `docker run`, in the layout of Kamal. The operator goes on deploying so.

use super::{BROWSE, PROTECT, Scene, cases};
use crate::host::until;
use crate::laptop::{HOST, PATIENCE_SECONDS};
use crate::terminal::WEBHOOK;
use crate::world::World;
use anyhow::ensure;

const STARTS: &str = "docker inspect --format '{{.State.StartedAt}}' feeds-db feeds-web-one kamal-proxy";
const POLICIES: &str =
    "docker inspect --format '{{.HostConfig.RestartPolicy.Name}}' feeds-db feeds-web-two kamal-proxy | xargs";
const NEW_OPTION: &str = "--entrypoints.https.transport.lifeCycle.graceTimeOut=1";

pub(crate) fn play(world: &mut World) -> anyhow::Result<()> {
    let mut scene = Scene::boot(world, &cases::KAMAL)?;
    let Scene { laptop, visitor, web1, case, .. } = &mut scene;
    let (protect, starts) = (format!("{PROTECT} --domain {HOST} --notify {WEBHOOK}"), web1.run(STARTS)?);
    let said = laptop.try_to_enter(&format!("{protect} --no-drill"))?;
    ensure!(
        said.exit_code == Some(3) && said.text.contains("no drill has tried"),
        "it says yes without a drill"
    );
    ensure!(web1.run(STARTS)? == starts, "a container was restarted");
    visitor.check_undisturbed("during `stead protect`", "web1")?;

    println!("the proxy gets another option");
    web1.run(&format!("run-proxy {NEW_OPTION}"))?;
    visitor.wait_until_served()?;
    laptop.wait_for("stead sync --from web1 --yes")?;
    let web2 = world.machine("web2")?.shell()?;
    // The machine's own repository would be no part of the site.
    web2.run("mv /srv/packages /var/cache/")?;
    web2.run(&format!("docker inspect kamal-proxy | grep -e {NEW_OPTION}"))?;

    println!("the proxy gets another network");
    web1.run("docker network create later; docker network connect later kamal-proxy")?;
    laptop.wait_for("stead sync --from web1 --yes; ssh web2 docker inspect kamal-proxy | grep later")?;

    println!("the application gets another version, and so another container");
    web1.run("deploy-version two")?;
    visitor.wait_until_served()?;
    let away = laptop.try_to_enter("stead away 3w")?;
    ensure!(
        away.exit_code == Some(3) && away.text.contains("feeds-web-two"),
        "`stead away` does not name it"
    );
    laptop.enter(&protect)?;
    visitor.wait_until_served()?;
    visitor.report("until the second `stead protect` had ended");

    println!("web1 loses power");
    web1.run("echo kept > /var/lib/docker/volumes/feeds_storage/_data/file")?;
    until("the file is copied", PATIENCE_SECONDS, || {
        web2.run("ls /var/lib/docker/volumes/feeds_storage/_data/file")
    })?;
    world.machine("web1")?.lose_power()?;
    ensure!(visitor.wait_until_served()? == "web2");
    visitor.report("after the loss of power");
    laptop.wait_for(
        &[BROWSE, case.site.session[1], "browse '' --include | grep -i 'x-version: two'"].join("\n"),
    )?;

    world.machine("web1")?.boot()?;
    laptop.wait_for("stead status")?;
    laptop.enter("stead unprotect --keep web2 --yes")?;
    world.machine("web2")?.reboot()?;
    ensure!(visitor.wait_until_served()? == "web2");
    let web2 = world.machine("web2")?.shell()?;
    let policies = web2.run(POLICIES)?;
    ensure!(policies == "always unless-stopped unless-stopped\n", "the restart policies are {policies}");
    web2.run("test ! -e /var/lib/stead-definitions && test -z \"$(docker ps --quiet --filter name=feeds-web-one)\"").map(drop)
}
