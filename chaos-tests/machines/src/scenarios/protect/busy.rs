//! A site whose visitors upload all the time passes its rehearsals. Its workers do not, and `stead away` says no until each is waived.

use super::{AWAY, PROTECT, Scene, cases};
use crate::world::World;
use anyhow::ensure;

const UPLOAD: &str = "systemd-run --unit uploads --property RuntimeMaxSec=1h --working-directory /root sh -c \
    'while sleep 0.1; do curl --silent --max-time 5 --cacert ca/trusted.pem --output /dev/null https://www.example.org/upload; done'";
const FAILED: &str = "mailer.service did not keep running";
const KILLED: &str = "stuck.service did not stop in time";

pub(crate) fn play(world: &mut World) -> anyhow::Result<()> {
    let scene = Scene::boot(world, &cases::SHOP_BEHIND_NGINX)?;
    let laptop = &scene.laptop;
    scene.web1.run(include_str!("busy.sh"))?;
    laptop.shell.run(UPLOAD)?;
    laptop.shell.run(
        "systemd-run --unit asking --setenv HOME=/root --working-directory /root sh -c \
         'until stead status | grep \"is running. Step 2 of 8\" > asked; do sleep 1; done'",
    )?;

    let screen = laptop.try_to_enter(&format!("{PROTECT} --no-drill"))?;
    let said = Vec::from_iter(screen.text.split_whitespace()).join(" ");
    ensure!(screen.exit_code == Some(3), "`stead protect` has not ended with no");
    ensure!(said.contains(FAILED), "it does not name the worker that has failed");
    ensure!(said.contains(KILLED), "it does not name the worker that was killed");
    ensure!(laptop.shell.run("test -s asked").is_ok(), "`stead status` has not named the step meanwhile");

    laptop.extend_site("[away]\nwaive = ['stuck.service']\n")?;
    laptop.enter("stead apply site.toml")?;
    laptop.enter("stead drill www")?;
    laptop.wait_for(&format!("{{ ! {AWAY}; }} | grep 'No: 1 problem'"))?;
    laptop.edit_site("waive = [", "waive = ['mailer.service', ")?;
    laptop.enter("stead apply site.toml")?;
    for _ in 0..3 {
        laptop.enter("stead rehearse")?;
    }
    laptop.wait_for(AWAY)?;

    for server in ["web1", "web2"] {
        let log = world.machine(server)?.shell()?.run("journalctl --unit stead --output cat")?;
        let failure = log.lines().find(|line| line.contains("would not work on this server"));
        ensure!(failure.is_none(), "{server} has failed a rehearsal: {failure:?}");
    }
    Ok(())
}
